//! The table of Redis commands: their arguments, their keys, and the family of handlers that runs each.

use super::renames::{DUMP, RESTORE};
use super::reply::Reply;
use super::run::{MEMORY, VERSION};

/// Which keys a command names, and so which node runs it.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Keys {
    /// None: the node to which the client is connected.
    None,
    /// The first argument is a key. Its owner runs the command. A few commands have a second one, see [`count_keys`].
    One,
    /// All arguments are keys. The owner of each runs the command for it.
    Each,
    /// Keys and values alternate.
    Pairs,
    /// Other arguments say where they are, as in `EVAL` and `XREAD`. Those of a script have one key hash, whose owner runs it.
    Script,
    /// All nodes run a part.
    Nodes,
}

/// What `COMMAND` tells about a command.
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Spec {
    /// The name, in upper case.
    pub name: &'static str,
    /// How many arguments it has, the name included. Negative: at least that many.
    pub arity: i8,
    /// Its keys.
    pub keys: Keys,
    /// Whether it changes nothing, so that it may run again.
    pub is_read: bool,
}

impl Spec {
    /// Whether its first two arguments are keys. If they have one key hash, its owner runs the command.
    pub(crate) fn has_two_keys(&self) -> bool {
        count_keys(self.name.as_bytes()) == 2
    }

    /// Whether its first argument is its only key.
    pub(crate) fn has_one_key(&self) -> bool {
        self.keys == Keys::One && !self.has_two_keys()
    }

    /// Whether the command can have this many arguments, the name included.
    pub fn takes(&self, arguments: usize) -> bool {
        let wanted = usize::from(self.arity.unsigned_abs());
        let is_complete = if self.arity < 0 { arguments >= wanted } else { arguments == wanted };
        is_complete && (self.keys != Keys::Pairs || arguments % 2 == 1)
    }
}

/// The number of keys that follow the name in a command for one owner. The name has to be in upper case if there are several.
pub fn count_keys(name: &[u8]) -> usize {
    match name {
        b"RENAME" | b"RENAMENX" | b"COPY" | b"LMOVE" | b"RPOPLPUSH" => 2,
        b"SINTER" | b"SDIFF" => usize::MAX,
        _ => 1,
    }
}

/// The group of handlers that runs a command.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Family {
    // At the owner of the key, each in a module of `commands`.
    /// Commands for values of any type, such as `DEL` and `EXPIRE`.
    Generic,
    Renames,
    Strings,
    Hashes,
    Lists,
    Sets,
    SortedSets,
    Streams,
    // At the node to which the client is connected.
    Blocking,
    Connection,
    Server,
    Transactions,
    Scripts,
    /// `PUBLISH` and the questions about channels.
    PubSub,
    /// `SUBSCRIBE`, `UNSUBSCRIBE`, and their variants for patterns and shard channels.
    Subscriptions,
}

/// A row of the table: the public [`Spec`], which cannot grow, and what else a node has to know.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Definition {
    pub(crate) spec: Spec,
    pub(crate) family: Family,
    since: Since,
}

/// The format that all members need for a command.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Since {
    Always,
    /// 0.1.2.
    Collections,
    /// 0.1.5.
    Queues,
    /// 0.1.6.
    Patches,
}

impl Definition {
    const fn since_collections(self) -> Self {
        Self { since: Since::Collections, ..self }
    }

    const fn since_queues(self) -> Self {
        Self { since: Since::Queues, ..self }
    }

    const fn since_patches(self) -> Self {
        Self { since: Since::Patches, ..self }
    }

    /// Refuses a command that needs more than all members have.
    pub(crate) fn check_release(&self, common: Since) -> Result<(), Reply> {
        if self.since <= common {
            return Ok(());
        }
        Err(Reply::error(format_args!(
            "{} is not available until all nodes of the cluster are upgraded",
            self.spec.name.trim_start_matches("SWIMRING.")
        )))
    }
}

const fn read(name: &'static str, arity: i8, keys: Keys, family: Family) -> Definition {
    Definition { spec: Spec { name, arity, keys, is_read: true }, family, since: Since::Always }
}

const fn write(name: &'static str, arity: i8, keys: Keys, family: Family) -> Definition {
    Definition { spec: Spec { name, arity, keys, is_read: false }, family, since: Since::Always }
}

pub(crate) const COUNT: usize = 157;
/// The length of [`COMMANDS`], which a release has frozen.
const RELEASED_COUNT: usize = 131;

/// The commands of clients, sorted by name.
static TABLE: [Definition; COUNT] = [
    write("APPEND", 3, Keys::One, Family::Strings),
    read("AUTH", -2, Keys::None, Family::Connection),
    write("BITFIELD", -2, Keys::One, Family::Strings).since_queues(),
    read("BITFIELD_RO", -2, Keys::One, Family::Strings).since_queues(),
    write("BLMOVE", 6, Keys::Script, Family::Blocking).since_queues(),
    write("BLMPOP", -5, Keys::Script, Family::Blocking).since_queues(),
    write("BLPOP", -3, Keys::Script, Family::Blocking).since_queues(),
    write("BRPOP", -3, Keys::Script, Family::Blocking).since_queues(),
    write("BRPOPLPUSH", 4, Keys::Script, Family::Blocking).since_queues(),
    write("BZMPOP", -5, Keys::Script, Family::Blocking).since_queues(),
    write("BZPOPMAX", -3, Keys::Script, Family::Blocking).since_queues(),
    write("BZPOPMIN", -3, Keys::Script, Family::Blocking).since_queues(),
    read("CLIENT", -2, Keys::None, Family::Connection),
    read("CLUSTER", -2, Keys::None, Family::Server),
    read("COMMAND", -1, Keys::None, Family::Server),
    read("CONFIG", -2, Keys::None, Family::Server),
    write("COPY", -3, Keys::One, Family::Renames),
    read("DBSIZE", 1, Keys::Nodes, Family::Server),
    write("DECR", 2, Keys::One, Family::Strings),
    write("DECRBY", 3, Keys::One, Family::Strings),
    write("DEL", -2, Keys::Each, Family::Generic),
    read("DISCARD", 1, Keys::None, Family::Transactions),
    read("ECHO", 2, Keys::None, Family::Connection),
    write("EVAL", -3, Keys::Script, Family::Scripts),
    write("EVALSHA", -3, Keys::Script, Family::Scripts),
    read("EVALSHA_RO", -3, Keys::Script, Family::Scripts).since_queues(),
    read("EVAL_RO", -3, Keys::Script, Family::Scripts).since_queues(),
    read("EXEC", 1, Keys::None, Family::Transactions),
    read("EXISTS", -2, Keys::Each, Family::Generic),
    write("EXPIRE", -3, Keys::One, Family::Generic),
    write("EXPIREAT", -3, Keys::One, Family::Generic),
    write("FLUSHALL", -1, Keys::Nodes, Family::Server),
    write("FLUSHDB", -1, Keys::Nodes, Family::Server),
    read("GET", 2, Keys::One, Family::Strings),
    write("GETDEL", 2, Keys::One, Family::Strings),
    write("GETEX", -2, Keys::One, Family::Strings),
    read("GETRANGE", 4, Keys::One, Family::Strings),
    write("GETSET", 3, Keys::One, Family::Strings),
    write("HDEL", -3, Keys::One, Family::Hashes),
    read("HELLO", -1, Keys::None, Family::Connection),
    read("HEXISTS", 3, Keys::One, Family::Hashes),
    read("HGET", 3, Keys::One, Family::Hashes),
    read("HGETALL", 2, Keys::One, Family::Hashes),
    write("HINCRBY", 4, Keys::One, Family::Hashes),
    write("HINCRBYFLOAT", 4, Keys::One, Family::Hashes).since_collections(),
    read("HKEYS", 2, Keys::One, Family::Hashes),
    read("HLEN", 2, Keys::One, Family::Hashes),
    read("HMGET", -3, Keys::One, Family::Hashes),
    write("HMSET", -4, Keys::One, Family::Hashes),
    read("HSCAN", -3, Keys::One, Family::Hashes).since_collections(),
    write("HSET", -4, Keys::One, Family::Hashes),
    write("HSETNX", 4, Keys::One, Family::Hashes),
    read("HSTRLEN", 3, Keys::One, Family::Hashes).since_collections(),
    read("HVALS", 2, Keys::One, Family::Hashes),
    write("INCR", 2, Keys::One, Family::Strings),
    write("INCRBY", 3, Keys::One, Family::Strings),
    write("INCRBYFLOAT", 3, Keys::One, Family::Strings),
    read("INFO", -1, Keys::None, Family::Server),
    read("KEYS", 2, Keys::Nodes, Family::Server),
    read("LINDEX", 3, Keys::One, Family::Lists),
    write("LINSERT", 5, Keys::One, Family::Lists).since_collections(),
    read("LLEN", 2, Keys::One, Family::Lists),
    write("LMOVE", 5, Keys::One, Family::Lists).since_queues(),
    write("LMPOP", -4, Keys::Script, Family::Blocking).since_queues(),
    write("LPOP", -2, Keys::One, Family::Lists).since_collections(),
    read("LPOS", -3, Keys::One, Family::Lists).since_queues(),
    write("LPUSH", -3, Keys::One, Family::Lists),
    write("LPUSHX", -3, Keys::One, Family::Lists).since_collections(),
    read("LRANGE", 4, Keys::One, Family::Lists),
    write("LREM", 4, Keys::One, Family::Lists).since_collections(),
    write("LSET", 4, Keys::One, Family::Lists).since_collections(),
    write("LTRIM", 4, Keys::One, Family::Lists),
    read("MEMORY", -2, Keys::None, Family::Server).since_patches(),
    read("MGET", -2, Keys::Each, Family::Strings),
    write("MSET", -3, Keys::Pairs, Family::Strings),
    read("MULTI", 1, Keys::None, Family::Transactions),
    write("PERSIST", 2, Keys::One, Family::Generic),
    write("PEXPIRE", -3, Keys::One, Family::Generic),
    write("PEXPIREAT", -3, Keys::One, Family::Generic),
    read("PING", -1, Keys::None, Family::Connection),
    write("PSETEX", 4, Keys::One, Family::Strings),
    read("PSUBSCRIBE", -2, Keys::None, Family::Subscriptions),
    read("PTTL", 2, Keys::One, Family::Generic),
    read("PUBLISH", 3, Keys::None, Family::PubSub),
    read("PUBSUB", -2, Keys::None, Family::PubSub),
    read("PUNSUBSCRIBE", -1, Keys::None, Family::Subscriptions),
    read("QUIT", -1, Keys::None, Family::Connection),
    write("RENAME", 3, Keys::One, Family::Renames),
    write("RENAMENX", 3, Keys::One, Family::Renames),
    read("RESET", 1, Keys::None, Family::Connection),
    write("RPOP", -2, Keys::One, Family::Lists).since_collections(),
    write("RPOPLPUSH", 3, Keys::One, Family::Lists).since_queues(),
    write("RPUSH", -3, Keys::One, Family::Lists),
    write("RPUSHX", -3, Keys::One, Family::Lists).since_collections(),
    write("SADD", -3, Keys::One, Family::Sets).since_collections(),
    read("SCAN", -2, Keys::Nodes, Family::Server),
    read("SCARD", 2, Keys::One, Family::Sets).since_collections(),
    read("SCRIPT", -2, Keys::None, Family::Scripts),
    read("SDIFF", -2, Keys::Each, Family::Sets).since_collections(),
    read("SELECT", 2, Keys::None, Family::Connection),
    write("SET", -3, Keys::One, Family::Strings),
    write("SETEX", 4, Keys::One, Family::Strings),
    write("SETNX", 3, Keys::One, Family::Strings),
    read("SINTER", -2, Keys::Each, Family::Sets).since_collections(),
    read("SISMEMBER", 3, Keys::One, Family::Sets).since_collections(),
    read("SLOWLOG", -2, Keys::None, Family::Server).since_patches(),
    read("SMEMBERS", 2, Keys::One, Family::Sets).since_collections(),
    read("SMISMEMBER", -3, Keys::One, Family::Sets).since_collections(),
    write("SPOP", -2, Keys::One, Family::Sets).since_collections(),
    read("SPUBLISH", 3, Keys::None, Family::PubSub),
    read("SRANDMEMBER", -2, Keys::One, Family::Sets).since_collections(),
    write("SREM", -3, Keys::One, Family::Sets).since_collections(),
    read("SSCAN", -3, Keys::One, Family::Sets).since_collections(),
    read("SSUBSCRIBE", -2, Keys::None, Family::Subscriptions),
    read("STRLEN", 2, Keys::One, Family::Strings),
    read("SUBSCRIBE", -2, Keys::None, Family::Subscriptions),
    read("SUBSTR", 4, Keys::One, Family::Strings),
    read("SUNION", -2, Keys::Each, Family::Sets).since_collections(),
    read("SUNSUBSCRIBE", -1, Keys::None, Family::Subscriptions),
    read("TIME", 1, Keys::None, Family::Server),
    read("TOUCH", -2, Keys::Each, Family::Generic),
    read("TTL", 2, Keys::One, Family::Generic),
    read("TYPE", 2, Keys::One, Family::Generic),
    write("UNLINK", -2, Keys::Each, Family::Generic),
    read("UNSUBSCRIBE", -1, Keys::None, Family::Subscriptions),
    read("UNWATCH", 1, Keys::None, Family::Transactions),
    read("WATCH", -2, Keys::None, Family::Transactions),
    write("XADD", -5, Keys::One, Family::Streams).since_queues(),
    write("XDEL", -3, Keys::One, Family::Streams).since_queues(),
    read("XLEN", 2, Keys::One, Family::Streams).since_queues(),
    read("XRANGE", -4, Keys::One, Family::Streams).since_queues(),
    read("XREAD", -4, Keys::Script, Family::Blocking).since_queues(),
    read("XREVRANGE", -4, Keys::One, Family::Streams).since_queues(),
    write("XTRIM", -4, Keys::One, Family::Streams).since_queues(),
    write("ZADD", -4, Keys::One, Family::SortedSets).since_collections(),
    read("ZCARD", 2, Keys::One, Family::SortedSets).since_collections(),
    read("ZCOUNT", 4, Keys::One, Family::SortedSets).since_collections(),
    write("ZINCRBY", 4, Keys::One, Family::SortedSets).since_collections(),
    read("ZLEXCOUNT", 4, Keys::One, Family::SortedSets).since_collections(),
    write("ZMPOP", -4, Keys::Script, Family::Blocking).since_queues(),
    read("ZMSCORE", -3, Keys::One, Family::SortedSets).since_collections(),
    write("ZPOPMAX", -2, Keys::One, Family::SortedSets).since_collections(),
    write("ZPOPMIN", -2, Keys::One, Family::SortedSets).since_collections(),
    read("ZRANGE", -4, Keys::One, Family::SortedSets).since_collections(),
    read("ZRANGEBYLEX", -4, Keys::One, Family::SortedSets).since_collections(),
    read("ZRANGEBYSCORE", -4, Keys::One, Family::SortedSets).since_collections(),
    read("ZRANK", -3, Keys::One, Family::SortedSets).since_collections(),
    write("ZREM", -3, Keys::One, Family::SortedSets).since_collections(),
    write("ZREMRANGEBYLEX", 4, Keys::One, Family::SortedSets).since_collections(),
    write("ZREMRANGEBYRANK", 4, Keys::One, Family::SortedSets).since_collections(),
    write("ZREMRANGEBYSCORE", 4, Keys::One, Family::SortedSets).since_collections(),
    read("ZREVRANGE", -4, Keys::One, Family::SortedSets).since_collections(),
    read("ZREVRANGEBYLEX", -4, Keys::One, Family::SortedSets).since_collections(),
    read("ZREVRANGEBYSCORE", -4, Keys::One, Family::SortedSets).since_collections(),
    read("ZREVRANK", -3, Keys::One, Family::SortedSets).since_collections(),
    read("ZSCAN", -3, Keys::One, Family::SortedSets).since_collections(),
    read("ZSCORE", 3, Keys::One, Family::SortedSets).since_collections(),
];

/// Reads the version of a key, for `WATCH`.
pub(crate) static READ_VERSION: Definition = read(VERSION, 2, Keys::One, Family::Generic);

/// Reads the memory of a key, for `MEMORY USAGE`.
pub(crate) static READ_MEMORY: Definition = read(MEMORY, 2, Keys::One, Family::Generic).since_patches();

/// The commands that only nodes send.
static INTERNAL: [Definition; 4] = [
    READ_VERSION,
    READ_MEMORY,
    read(DUMP, 2, Keys::One, Family::Renames),
    write(RESTORE, -4, Keys::One, Family::Renames),
];

/// The commands of 0.1.4, sorted by name. [`find`] also knows the later ones.
pub const COMMANDS: [Spec; RELEASED_COUNT] = {
    let mut specs = [TABLE[0].spec; RELEASED_COUNT];
    let mut filled = 0;
    let mut at = 0;
    while at < COUNT {
        if matches!(TABLE[at].since, Since::Always | Since::Collections) {
            specs[filled] = TABLE[at].spec;
            filled += 1;
        }
        at += 1;
    }
    specs
};

/// All commands, sorted by name.
pub fn all() -> impl ExactSizeIterator<Item = &'static Spec> {
    TABLE.iter().map(|definition| &definition.spec)
}

/// No command has a longer name.
const NAME_BYTES_MAX: usize = size_of::<u128>();

/// The names of [`TABLE`] as numbers, which compare faster than strings.
static SORT_KEYS: [u128; COUNT] = {
    let mut keys = [0; COUNT];
    let mut at = 0;
    while at < COUNT {
        keys[at] = sort_key(TABLE[at].spec.name.as_bytes());
        at += 1;
    }
    keys
};

/// A name of up to [`NAME_BYTES_MAX`] bytes in upper case, padded with zeros. The numbers have the order of the names.
const fn sort_key(name: &[u8]) -> u128 {
    // In an array, the bytes would have to reach the cache before the number could be read.
    let mut key: u128 = 0;
    let mut at = 0;
    while at < name.len() {
        key = key << u8::BITS | name[at].to_ascii_uppercase() as u128;
        at += 1;
    }
    key.unbounded_shl(u8::BITS * (NAME_BYTES_MAX - name.len()) as u32)
}

/// Finds a command by its name, in any letter case.
pub fn find(name: &[u8]) -> Option<&'static Spec> {
    definition(name).map(|definition| &definition.spec)
}

/// Like [`find`], but returns the whole row.
pub(crate) fn definition(name: &[u8]) -> Option<&'static Definition> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let definition = &TABLE[SORT_KEYS.binary_search(&sort_key(name)).ok()?];
    // Zeros at the end of a name look like padding.
    (definition.spec.name.len() == name.len()).then_some(definition)
}

/// Where [`all`] has a command.
pub(crate) fn position_of(spec: &Spec) -> Option<usize> {
    SORT_KEYS.binary_search(&sort_key(spec.name.as_bytes())).ok()
}

/// Like [`definition`], but also finds the commands that only nodes send.
pub(crate) fn definition_at_owner(name: &[u8]) -> Option<&'static Definition> {
    definition(name)
        .or_else(|| INTERNAL.iter().find(|internal| name.eq_ignore_ascii_case(internal.spec.name.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found() {
        let is_found = |spec: &Spec| find(spec.name.as_bytes()).is_some_and(|found| found.name == spec.name);
        assert!(all().chain(&COMMANDS).all(is_found));
        assert!(find(b"get").is_some_and(|found| found.name == "GET"));
        assert!(find(b"XGROUP").is_none());
        assert!(find(b"GET\0").is_none());
        assert!(find(&[b'x'; 1_000]).is_none());
    }

    #[test]
    fn only_owners_know_the_internal_commands() {
        for name in [VERSION, MEMORY, DUMP, RESTORE] {
            assert!(definition(name.as_bytes()).is_none(), "{name}");
            assert!(definition_at_owner(name.as_bytes()).is_some(), "{name}");
        }
    }
}
