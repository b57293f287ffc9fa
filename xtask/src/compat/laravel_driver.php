<?php
// Laravel's limiters: `throttle` paces the producer, and `funnel` lets one worker at a time run the
// jobs at the head of a list. harness.py describes the protocol.

declare(strict_types=1);

require 'Illuminate/Redis/autoload.php';

function report(string $event): void
{
    file_put_contents(getenv('COMPAT_EVENTS'), "$event\n", FILE_APPEND);
}

$url = parse_url(getenv('COMPAT_URL'));
$server = ['host' => $url['host'], 'port' => $url['port'], 'database' => substr($url['path'], 1)];
$redis = (new Illuminate\Redis\Connectors\PhpRedisConnector())->connect($server, []);

if ($argv[1] === 'work') {
    report('ready');
    while (true) {
        $redis->funnel('workers')->limit(1)->releaseAfter(10)->block(60)->then(function () use ($redis) {
            foreach ($redis->lrange('jobs', 0, 49) as $job) {
                report("done $job");
                $redis->lrem('jobs', 1, $job);
            }
        });
        usleep(50_000);
    }
}

report('version ' . strtok(shell_exec('dpkg-query --show -f \'${Version}\' php-illuminate-redis'), '+'));
for ($job = 0; $job < (int) getenv('COMPAT_JOBS');) {
    try {
        $push = fn () => $redis->rpush('jobs', $job) ?: throw new RuntimeException('RPUSH failed');
        $redis->throttle('producer')->allow(200)->every(1)->block(10)->then($push);
        report('acknowledged ' . $job++);
    } catch (Exception $error) {
        fwrite(STDERR, "$error\n");
        report('error');
        usleep(100_000);
    }
}
