//! The Redis commands that are there, and how each is split by key.

use super::reply::Reply;

/// Which keys a command names, and so who runs it.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Keys {
    /// None: the server to which the client is connected.
    None,
    /// The first argument is a key. Its owner runs the command. A few commands have a second one, see [`count_keys`].
    One,
    /// All arguments are keys. The owner of each runs the command for it.
    Each,
    /// Keys and values take turns.
    Pairs,
    /// After the script and their number. They live at one place, whose owner runs the script.
    Script,
    /// All nodes run a part.
    Nodes,
}

/// A command.
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Spec {
    /// The name, in upper case.
    pub name: &'static str,
    /// How many arguments it has, the name included. Negative: at least so many.
    pub arity: i8,
    /// Its keys.
    pub keys: Keys,
    /// Whether it changes nothing, so that it may run again.
    pub is_read: bool,
}

impl Spec {
    const fn new(name: &'static str, arity: i8, keys: Keys, is_read: bool) -> Self {
        Self { name, arity, keys, is_read }
    }

    /// Whether its first two arguments are keys. If they are at one place, its owner runs the command.
    pub(crate) fn has_two_keys(&self) -> bool {
        count_keys(self.name.as_bytes()) == 2
    }

    /// Whether its first argument is its only key.
    pub(crate) fn has_one_key(&self) -> bool {
        self.keys == Keys::One && !self.has_two_keys()
    }

    /// Whether it came with sets and sorted sets, so that nodes of 0.1.1 or earlier cannot run it.
    pub(crate) fn needs_collections(&self) -> bool {
        let is_on_sets = matches!(
            self.name,
            "SADD"
                | "SREM"
                | "SISMEMBER"
                | "SMISMEMBER"
                | "SMEMBERS"
                | "SCARD"
                | "SSCAN"
                | "SPOP"
                | "SRANDMEMBER"
                | "SUNION"
                | "SINTER"
                | "SDIFF"
        );
        let is_on_hashes = matches!(self.name, "HSCAN" | "HSTRLEN" | "HINCRBYFLOAT");
        let is_on_lists = matches!(self.name, "LPOP" | "RPOP" | "LREM" | "LSET" | "LINSERT" | "LPUSHX" | "RPUSHX");
        is_on_sets || is_on_hashes || is_on_lists || self.name.starts_with('Z')
    }

    /// The answer to such a command while there are such nodes.
    pub(crate) fn not_yet(&self) -> Reply {
        Reply::error(format_args!("{} is not available until all nodes of the cluster are upgraded", self.name))
    }

    /// Whether the command can have so many arguments, the name included.
    pub fn takes(&self, arguments: usize) -> bool {
        let wanted = usize::from(self.arity.unsigned_abs());
        let is_complete = if self.arity < 0 { arguments >= wanted } else { arguments == wanted };
        is_complete && (self.keys != Keys::Pairs || arguments % 2 == 1)
    }
}

/// How many keys a command for one place has after its name, which is in upper case if there are two.
pub fn count_keys(name: &[u8]) -> usize {
    if matches!(name, b"RENAME" | b"RENAMENX" | b"COPY") { 2 } else { 1 }
}

const READ: bool = true;
const WRITE: bool = false;

/// All commands, by name.
pub const COMMANDS: [Spec; 131] = [
    Spec::new("APPEND", 3, Keys::One, WRITE),
    Spec::new("AUTH", -2, Keys::None, READ),
    Spec::new("CLIENT", -2, Keys::None, READ),
    Spec::new("CLUSTER", -2, Keys::None, READ),
    Spec::new("COMMAND", -1, Keys::None, READ),
    Spec::new("CONFIG", -2, Keys::None, READ),
    Spec::new("COPY", -3, Keys::One, WRITE),
    Spec::new("DBSIZE", 1, Keys::Nodes, READ),
    Spec::new("DECR", 2, Keys::One, WRITE),
    Spec::new("DECRBY", 3, Keys::One, WRITE),
    Spec::new("DEL", -2, Keys::Each, WRITE),
    Spec::new("DISCARD", 1, Keys::None, READ),
    Spec::new("ECHO", 2, Keys::None, READ),
    Spec::new("EVAL", -3, Keys::Script, WRITE),
    Spec::new("EVALSHA", -3, Keys::Script, WRITE),
    Spec::new("EXEC", 1, Keys::None, READ),
    Spec::new("EXISTS", -2, Keys::Each, READ),
    Spec::new("EXPIRE", -3, Keys::One, WRITE),
    Spec::new("EXPIREAT", -3, Keys::One, WRITE),
    Spec::new("FLUSHALL", -1, Keys::Nodes, WRITE),
    Spec::new("FLUSHDB", -1, Keys::Nodes, WRITE),
    Spec::new("GET", 2, Keys::One, READ),
    Spec::new("GETDEL", 2, Keys::One, WRITE),
    Spec::new("GETEX", -2, Keys::One, WRITE),
    Spec::new("GETRANGE", 4, Keys::One, READ),
    Spec::new("GETSET", 3, Keys::One, WRITE),
    Spec::new("HDEL", -3, Keys::One, WRITE),
    Spec::new("HELLO", -1, Keys::None, READ),
    Spec::new("HEXISTS", 3, Keys::One, READ),
    Spec::new("HGET", 3, Keys::One, READ),
    Spec::new("HGETALL", 2, Keys::One, READ),
    Spec::new("HINCRBY", 4, Keys::One, WRITE),
    Spec::new("HINCRBYFLOAT", 4, Keys::One, WRITE),
    Spec::new("HKEYS", 2, Keys::One, READ),
    Spec::new("HLEN", 2, Keys::One, READ),
    Spec::new("HMGET", -3, Keys::One, READ),
    Spec::new("HMSET", -4, Keys::One, WRITE),
    Spec::new("HSCAN", -3, Keys::One, READ),
    Spec::new("HSET", -4, Keys::One, WRITE),
    Spec::new("HSETNX", 4, Keys::One, WRITE),
    Spec::new("HSTRLEN", 3, Keys::One, READ),
    Spec::new("HVALS", 2, Keys::One, READ),
    Spec::new("INCR", 2, Keys::One, WRITE),
    Spec::new("INCRBY", 3, Keys::One, WRITE),
    Spec::new("INCRBYFLOAT", 3, Keys::One, WRITE),
    Spec::new("INFO", -1, Keys::None, READ),
    Spec::new("KEYS", 2, Keys::Nodes, READ),
    Spec::new("LINDEX", 3, Keys::One, READ),
    Spec::new("LINSERT", 5, Keys::One, WRITE),
    Spec::new("LLEN", 2, Keys::One, READ),
    Spec::new("LPOP", -2, Keys::One, WRITE),
    Spec::new("LPUSH", -3, Keys::One, WRITE),
    Spec::new("LPUSHX", -3, Keys::One, WRITE),
    Spec::new("LRANGE", 4, Keys::One, READ),
    Spec::new("LREM", 4, Keys::One, WRITE),
    Spec::new("LSET", 4, Keys::One, WRITE),
    Spec::new("LTRIM", 4, Keys::One, WRITE),
    Spec::new("MGET", -2, Keys::Each, READ),
    Spec::new("MSET", -3, Keys::Pairs, WRITE),
    Spec::new("MULTI", 1, Keys::None, READ),
    Spec::new("PERSIST", 2, Keys::One, WRITE),
    Spec::new("PEXPIRE", -3, Keys::One, WRITE),
    Spec::new("PEXPIREAT", -3, Keys::One, WRITE),
    Spec::new("PING", -1, Keys::None, READ),
    Spec::new("PSETEX", 4, Keys::One, WRITE),
    Spec::new("PSUBSCRIBE", -2, Keys::None, READ),
    Spec::new("PTTL", 2, Keys::One, READ),
    Spec::new("PUBLISH", 3, Keys::None, READ),
    Spec::new("PUBSUB", -2, Keys::None, READ),
    Spec::new("PUNSUBSCRIBE", -1, Keys::None, READ),
    Spec::new("QUIT", -1, Keys::None, READ),
    Spec::new("RENAME", 3, Keys::One, WRITE),
    Spec::new("RENAMENX", 3, Keys::One, WRITE),
    Spec::new("RESET", 1, Keys::None, READ),
    Spec::new("RPOP", -2, Keys::One, WRITE),
    Spec::new("RPUSH", -3, Keys::One, WRITE),
    Spec::new("RPUSHX", -3, Keys::One, WRITE),
    Spec::new("SADD", -3, Keys::One, WRITE),
    Spec::new("SCAN", -2, Keys::Nodes, READ),
    Spec::new("SCARD", 2, Keys::One, READ),
    Spec::new("SCRIPT", -2, Keys::None, READ),
    Spec::new("SDIFF", -2, Keys::Each, READ),
    Spec::new("SELECT", 2, Keys::None, READ),
    Spec::new("SET", -3, Keys::One, WRITE),
    Spec::new("SETEX", 4, Keys::One, WRITE),
    Spec::new("SETNX", 3, Keys::One, WRITE),
    Spec::new("SINTER", -2, Keys::Each, READ),
    Spec::new("SISMEMBER", 3, Keys::One, READ),
    Spec::new("SMEMBERS", 2, Keys::One, READ),
    Spec::new("SMISMEMBER", -3, Keys::One, READ),
    Spec::new("SPOP", -2, Keys::One, WRITE),
    Spec::new("SPUBLISH", 3, Keys::None, READ),
    Spec::new("SRANDMEMBER", -2, Keys::One, READ),
    Spec::new("SREM", -3, Keys::One, WRITE),
    Spec::new("SSCAN", -3, Keys::One, READ),
    Spec::new("SSUBSCRIBE", -2, Keys::None, READ),
    Spec::new("STRLEN", 2, Keys::One, READ),
    Spec::new("SUBSCRIBE", -2, Keys::None, READ),
    Spec::new("SUBSTR", 4, Keys::One, READ),
    Spec::new("SUNION", -2, Keys::Each, READ),
    Spec::new("SUNSUBSCRIBE", -1, Keys::None, READ),
    Spec::new("TIME", 1, Keys::None, READ),
    Spec::new("TOUCH", -2, Keys::Each, READ),
    Spec::new("TTL", 2, Keys::One, READ),
    Spec::new("TYPE", 2, Keys::One, READ),
    Spec::new("UNLINK", -2, Keys::Each, WRITE),
    Spec::new("UNSUBSCRIBE", -1, Keys::None, READ),
    Spec::new("UNWATCH", 1, Keys::None, READ),
    Spec::new("WATCH", -2, Keys::None, READ),
    Spec::new("ZADD", -4, Keys::One, WRITE),
    Spec::new("ZCARD", 2, Keys::One, READ),
    Spec::new("ZCOUNT", 4, Keys::One, READ),
    Spec::new("ZINCRBY", 4, Keys::One, WRITE),
    Spec::new("ZLEXCOUNT", 4, Keys::One, READ),
    Spec::new("ZMSCORE", -3, Keys::One, READ),
    Spec::new("ZPOPMAX", -2, Keys::One, WRITE),
    Spec::new("ZPOPMIN", -2, Keys::One, WRITE),
    Spec::new("ZRANGE", -4, Keys::One, READ),
    Spec::new("ZRANGEBYLEX", -4, Keys::One, READ),
    Spec::new("ZRANGEBYSCORE", -4, Keys::One, READ),
    Spec::new("ZRANK", -3, Keys::One, READ),
    Spec::new("ZREM", -3, Keys::One, WRITE),
    Spec::new("ZREMRANGEBYLEX", 4, Keys::One, WRITE),
    Spec::new("ZREMRANGEBYRANK", 4, Keys::One, WRITE),
    Spec::new("ZREMRANGEBYSCORE", 4, Keys::One, WRITE),
    Spec::new("ZREVRANGE", -4, Keys::One, READ),
    Spec::new("ZREVRANGEBYLEX", -4, Keys::One, READ),
    Spec::new("ZREVRANGEBYSCORE", -4, Keys::One, READ),
    Spec::new("ZREVRANK", -3, Keys::One, READ),
    Spec::new("ZSCAN", -3, Keys::One, READ),
    Spec::new("ZSCORE", 3, Keys::One, READ),
];

/// No command has a longer name.
const NAME_BYTES_MAX: usize = 16;

/// Finds a command by its name, in any letter case.
pub fn find(name: &[u8]) -> Option<&'static Spec> {
    let mut upper = [0; NAME_BYTES_MAX];
    let upper = upper.get_mut(..name.len())?;
    upper.copy_from_slice(name);
    upper.make_ascii_uppercase();
    COMMANDS.binary_search_by(|spec| spec.name.as_bytes().cmp(upper)).ok().map(|at| &COMMANDS[at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found() {
        let is_found = |spec: &Spec| find(spec.name.as_bytes()).is_some_and(|found| found.name == spec.name);
        assert!(COMMANDS.iter().all(is_found));
        assert!(find(b"get").is_some_and(|found| found.name == "GET"));
        assert!(find(b"BLPOP").is_none());
        assert!(find(&[b'x'; 1_000]).is_none());
    }
}
