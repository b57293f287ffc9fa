//! The commands that ACL rules can name, in the order of the RESP command table.

use accounts::catalogue::Catalogue;
use accounts::commands::Categories;

const COMMANDS: &str = "\
get read string fast
mget read string fast
strlen read string fast
digest read string fast
getrange read string slow
substr read string slow
lcs read string slow
set write string slow
setnx write string fast
setex write string slow
psetex write string slow
getset write string fast
getdel write string fast
delex write string fast
getex write string fast
append write string fast
setrange write string slow
mset write string slow
msetnx write string slow
incr write string fast
decr write string fast
incrby write string fast
decrby write string fast
incrbyfloat write string fast
del keyspace write slow
unlink keyspace write fast
exists keyspace read fast
touch keyspace read fast
type keyspace read fast
keys keyspace read slow dangerous
scan keyspace read slow
randomkey keyspace read slow
dbsize keyspace read fast
rename keyspace write slow
renamenx keyspace write fast
flushdb keyspace write slow dangerous
flushall keyspace write slow dangerous
expire keyspace write fast
pexpire keyspace write fast
expireat keyspace write fast
pexpireat keyspace write fast
persist keyspace write fast
ttl keyspace read fast
pttl keyspace read fast
expiretime keyspace read fast
pexpiretime keyspace read fast
object slow
memory slow
multi fast transaction
exec slow transaction
discard fast transaction
watch fast transaction
unwatch fast transaction
kontiki.once fast
kontiki.lock keyspace write slow blocking
kontiki.extend keyspace write fast
kontiki.unlock keyspace write fast
kontiki.fence slow
ping fast connection
echo fast connection
quit fast connection
reset fast connection
select fast connection
auth fast connection
hello fast connection
acl slow
client slow
command slow connection
config slow
time fast
wait slow connection
readonly fast connection
readwrite fast connection
lolwut read fast
debug admin slow dangerous
slowlog slow
latency slow
info slow dangerous
cluster slow
object|encoding keyspace read slow
object|refcount keyspace read slow
object|idletime keyspace read slow
object|freq keyspace read slow
object|help keyspace slow
memory|usage read slow
memory|help slow
acl|cat slow
acl|deluser admin slow dangerous
acl|dryrun admin slow dangerous
acl|genpass slow
acl|getuser admin slow dangerous
acl|list admin slow dangerous
acl|load admin slow dangerous
acl|log admin slow dangerous
acl|save admin slow dangerous
acl|setuser admin slow dangerous
acl|users admin slow dangerous
acl|whoami slow
acl|help slow
client|id slow connection
client|setname slow connection
client|getname slow connection
client|setinfo slow connection
client|info slow connection
client|list admin slow dangerous connection
client|kill admin slow dangerous connection
client|no-evict admin slow dangerous connection
client|no-touch slow connection
client|reply slow connection
client|tracking slow connection
client|trackinginfo slow connection
client|getredir slow connection
client|unblock admin slow dangerous connection
client|help slow connection
config|get admin slow dangerous
config|set admin slow dangerous
config|resetstat admin slow dangerous
config|rewrite admin slow dangerous
config|help slow
debug|sleep admin slow dangerous
debug|help slow
slowlog|get admin slow dangerous
slowlog|len admin slow dangerous
slowlog|reset admin slow dangerous
slowlog|help slow
latency|latest admin slow dangerous
latency|history admin slow dangerous
latency|reset admin slow dangerous
latency|help slow
cluster|info slow
cluster|nodes slow
cluster|slots slow
cluster|shards slow
cluster|myid slow
cluster|keyslot slow
cluster|countkeysinslot slow
cluster|getkeysinslot slow
cluster|replicas admin slow dangerous
cluster|slaves admin slow dangerous
cluster|leader slow
cluster|migrateslots admin slow dangerous
cluster|cancelslotmigrations admin slow dangerous
cluster|getslotmigrations slow
cluster|migration admin slow dangerous
cluster|help slow
kontiki.admin admin dangerous slow
kontiki.jobs admin dangerous slow
";

pub(crate) fn catalogue() -> Catalogue {
    Catalogue::new(COMMANDS.lines().filter_map(|line| {
        let mut words = line.split(' ');
        let name = words.next()?;
        let categories = Categories::of_command(name);
        Some((
            name,
            categories.unwrap_or_else(|| Categories::of_names(words)),
        ))
    }))
}
