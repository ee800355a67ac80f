//! Scripts made from the fuzzer's bytes. They compile, and call the library with values at the edges.

use std::fmt::{Display, Formatter, Result};

use libfuzzer_sys::arbitrary::{self, Arbitrary};

use crate::requests::{Command, pick};

const VARIABLES: &str = "a b c";
const CONSTANTS: &str = "nil true false 0 1 2 -1 1.5 7999 1e5 2^20 2^29 2^31-1 2^31 -2^31 -2^31-1 2^32+1 2^53 2^63 -2^63 1e308 \
    1/0 -1/0 0/0 '' 'x' '%s' '%99.99f' '%q' '%c' '(.-)%1' '%b()' '[^a]*' '%0%1' 'err' 'ok' 'map' 'set' 'double' '__index' \
    '__newindex' '__tostring' '__lt' '__call' '__mode' {1,2,3} KEYS ARGV _G string cjson.null";
const FUNCTIONS: &str = "assert collectgarbage error getmetatable ipairs load loadstring next pairs pcall rawequal rawget rawset select \
    setmetatable tonumber tostring type unpack xpcall string.byte string.char string.dump string.find string.format string.gmatch \
    string.gsub string.len string.lower string.match string.rep string.reverse string.sub string.upper table.concat table.foreach \
    table.foreachi table.getn table.insert table.maxn table.remove table.setn table.sort math.floor math.fmod math.frexp math.ldexp \
    math.random math.randomseed bit.band bit.lshift bit.rol bit.tohex cjson.decode cjson.decode_max_depth cjson.encode \
    cjson.encode_invalid_numbers cjson.encode_max_depth redis.call redis.error_reply redis.log redis.pcall redis.setresp \
    redis.sha1hex redis.status_reply";
const OPERATORS: &str = ".. + - * % ^ < <= == and or";

#[derive(Arbitrary, Debug)]
pub(crate) struct Script<'a>(Vec<Statement<'a>>, Expression<'a>);

#[derive(Arbitrary, Debug)]
enum Statement<'a> {
    Assign(u8, Expression<'a>),
    /// Like `Assign`, but the script continues after an error.
    Try(u8, Expression<'a>),
    SetField(u8, Expression<'a>, Expression<'a>),
    Repeat(u8, Vec<Self>),
}

#[derive(Arbitrary, Debug)]
enum Expression<'a> {
    Variable(u8),
    Constant(u8),
    String(&'a [u8]),
    Table(Vec<Self>),
    Length(u8),
    Field(u8, Box<Self>),
    Operation(Box<Self>, u8, Box<Self>),
    Call(u8, Vec<Self>),
    CallVariable(u8, Vec<Self>),
    Function(Box<Self>),
    Command(Command<'a>),
}

fn variable(number: &u8) -> &'static str {
    pick(VARIABLES, *number)
}

fn join(parts: &[impl Display], separator: &str) -> String {
    parts.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
}

fn literal(bytes: &[u8]) -> String {
    let escape =
        |byte: &u8| if byte.is_ascii_alphanumeric() { char::from(*byte).into() } else { format!("\\{byte:03}") };
    format!("'{}'", bytes.iter().map(escape).collect::<String>())
}

impl Display for Script<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "local a, b, c = {{}}, 'abc', 1 {} return {}", join(&self.0, " "), self.1)
    }
}

impl Display for Statement<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Assign(name, value) => write!(f, "{} = {value};", variable(name)),
            Self::Try(name, value) => write!(f, "pcall(function() {} = {value} end);", variable(name)),
            Self::SetField(name, key, value) => write!(f, "{}[{key}] = {value};", variable(name)),
            Self::Repeat(times, body) => write!(f, "for _ = 1, {times} do {} end", join(body, " ")),
        }
    }
}

impl Display for Expression<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Variable(name) => f.write_str(variable(name)),
            Self::Constant(number) => write!(f, "({})", pick(CONSTANTS, *number)),
            Self::String(bytes) => f.write_str(&literal(bytes)),
            Self::Table(elements) => write!(f, "{{{}}}", join(elements, ", ")),
            Self::Length(name) => write!(f, "#{}", variable(name)),
            Self::Field(name, key) => write!(f, "{}[{key}]", variable(name)),
            Self::Operation(left, operator, right) => write!(f, "({left} {} {right})", pick(OPERATORS, *operator)),
            Self::Call(name, arguments) => write!(f, "{}({})", pick(FUNCTIONS, *name), join(arguments, ", ")),
            Self::CallVariable(name, arguments) => write!(f, "{}({})", variable(name), join(arguments, ", ")),
            Self::Function(result) => write!(f, "function(b) return {result} end"),
            Self::Command(command) => {
                let words: Vec<_> = command.words().iter().map(|word| literal(word)).collect();
                write!(f, "redis.pcall({})", words.join(", "))
            }
        }
    }
}
