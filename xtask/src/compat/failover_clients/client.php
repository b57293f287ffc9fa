<?php
// phpredis; failover.py describes the protocol.

declare(strict_types=1);

const WRITES = 1500;
define('TIMEOUT', (float) getenv('TIMEOUT_SECONDS'));
[, $kind, $ca] = $argv;
$ports = array_map('intval', array_slice($argv, 3));

function cluster(array $ports, string $ca): RedisCluster
{
    $seeds = array_map(fn ($port) => "127.0.0.1:$port", $ports);
    $context = $ca ? ['cafile' => $ca] : null;
    return new RedisCluster(null, $seeds, TIMEOUT, TIMEOUT, false, null, $context);
}

// RedisSentinel only wraps one sentinel's commands, so the application does the discovery.
function master(array $ports, string $ca): Redis
{
    $scheme = $ca ? 'tls://' : '';
    // Before version 6, RedisSentinel has no TLS options.
    $ca && putenv("SSL_CERT_FILE=$ca");
    foreach ($ports as $port) {
        $options = ['host' => "{$scheme}127.0.0.1", 'port' => $port, 'connectTimeout' => TIMEOUT];
        $options += ['persistent' => null, 'retryInterval' => 0, 'readTimeout' => TIMEOUT];
        try {
            $sentinel = version_compare(phpversion('redis'), '6', '<')
                ? new RedisSentinel(...array_values($options))
                : new RedisSentinel($options);
            if ($address = $sentinel->getMasterAddrByName('mymaster')) {
                $client = new Redis();
                $client->connect($scheme . $address[0], (int) $address[1], TIMEOUT, null, 0, TIMEOUT);
                return $client;
            }
        } catch (RedisException $error) {
            fwrite(STDERR, $error->getMessage() . "\n");
        }
    }
    throw new RedisException('no sentinel names a reachable master');
}

for ($write = 0; $write < WRITES; $write++) {
    try {
        $client ??= str_contains($kind, 'sentinel') ? master($ports, $ca) : cluster($ports, $ca);
        echo $client->incr(getenv('KEY')) ? "ok\n" : '';
    } catch (RedisClusterException | RedisException $error) {
        fwrite(STDERR, $error->getMessage() . "\n");
        if (str_contains($kind, 'recreated')) {
            $client = null;
        }
    }
    usleep(100_000);
}
