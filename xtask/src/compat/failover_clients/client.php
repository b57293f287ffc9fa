<?php
// phpredis; failover.py describes the protocol.

declare(strict_types=1);

const WRITES = 1500;
[, $kind, $ca] = $argv;
$seeds = array_map(fn ($port) => "127.0.0.1:$port", array_slice($argv, 3));

for ($write = 0; $write < WRITES; $write++) {
    try {
        $client ??= new RedisCluster(null, $seeds, 0, 0, false, null, $ca ? ['cafile' => $ca] : null);
        echo $client->incr(getenv('KEY')) ? "ok\n" : '';
    } catch (RedisClusterException | RedisException $error) {
        fwrite(STDERR, $error->getMessage() . "\n");
        if (str_contains($kind, 'recreated')) {
            $client = null;
        }
    }
    usleep(100_000);
}
