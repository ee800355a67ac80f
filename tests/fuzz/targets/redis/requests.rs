//! Requests made from the fuzzer's bytes. Most are commands that exist, with words that they know.

use libfuzzer_sys::arbitrary::{self, Arbitrary};
use swimring::proto::redis::reply::Reply;
use swimring_redis::commands::table;

use crate::lua::Script;

/// Few, so that commands meet the values of earlier ones. All but the last two live together.
pub(crate) const KEYS: &str = "{t}a {t}b {t}c t other {u}a";
const NUMBERS: &str = "0 1 2 -1 -2 33 1000 1.5 (1 1e308 inf -inf nan 2147483647 2147483648 -2147483649 4294967297 \
    9223372036854775807 -9223372036854775808 18446744073709551615";
const OPTIONS: &str = "NX XX GT LT CH INCR GET EX PX EXAT PXAT KEEPTTL PERSIST REPLACE DB BEFORE AFTER BYSCORE BYLEX REV LIMIT \
    WITHSCORES WITHSCORE MATCH COUNT TYPE * - + [a (a LOAD EXISTS FLUSH LIST INFO SETNAME SETINFO LIB-NAME REPLY OFF SKIP KILL \
    CHANNELS NUMSUB DOCS LEFT RIGHT MIN MAX RANK MAXLEN MINID NOMKSTREAM STREAMS $ ~ 1-1 1-* SET INCRBY OVERFLOW SAT u63 i64 #1";

#[derive(Arbitrary, Debug)]
pub(crate) enum Request<'a> {
    Command(Command<'a>),
    Script(Script<'a>, Vec<Word<'a>>),
    /// A script of any bytes, for the compiler.
    Source(&'a [u8]),
    /// Any bytes, for the decoder of MessagePack.
    Packed(&'a [u8]),
}

#[derive(Arbitrary, Debug)]
pub(crate) struct Command<'a> {
    name: u8,
    /// Without one, the first argument can be any word.
    key: Option<u8>,
    arguments: Vec<Word<'a>>,
}

#[derive(Arbitrary, Debug)]
pub(crate) enum Word<'a> {
    Key(u8),
    Number(u8),
    Option(u8),
    Bytes(&'a [u8]),
    /// A key of up to 64 KiB.
    Long(u16),
}

/// One of the words of a list.
pub(crate) fn pick(words: &'static str, number: u8) -> &'static str {
    words.split_whitespace().cycle().nth(number.into()).expect("the list is not empty")
}

impl Word<'_> {
    fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Key(number) => pick(KEYS, *number).into(),
            Self::Number(number) => pick(NUMBERS, *number).into(),
            Self::Option(number) => pick(OPTIONS, *number).into(),
            Self::Bytes(bytes) => bytes.to_vec(),
            Self::Long(length) => [&b"{t}"[..], &vec![b'x'; usize::from(*length)]].concat(),
        }
    }
}

impl Command<'_> {
    pub(crate) fn words(&self) -> Vec<Vec<u8>> {
        let spec = table::all().nth(usize::from(self.name) % table::all().len()).expect("the index is in range");
        let mut words = vec![spec.name.into()];
        words.extend(self.key.map(|key| Word::Key(key).bytes()));
        words.extend(self.arguments.iter().map(Word::bytes));
        words
    }
}

impl Request<'_> {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let eval = |source: &[u8]| [b"EVAL", source, b"1", b"{t}a"].map(Vec::from).to_vec();
        let words = match self {
            Self::Command(command) => command.words(),
            Self::Script(script, arguments) => {
                [eval(script.to_string().as_bytes()), arguments.iter().map(Word::bytes).collect()].concat()
            }
            Self::Source(source) => eval(source),
            Self::Packed(bytes) => {
                [eval(b"return cmsgpack.pack(cmsgpack.unpack(ARGV[1]))"), vec![bytes.to_vec()]].concat()
            }
        };
        // A command has the form of an array of strings.
        Reply::Array(words.into_iter().map(Reply::text).collect()).write(false, out);
    }
}
