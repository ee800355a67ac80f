//! Runs Lua scripts of Redis clients, without files or processes, and with limits of time and memory.
//!
//! `lua/prelude.lua` lists everything that scripts can call.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use mlua::{Error, Function, HookTriggers, Lua, LuaOptions, LuaString, StdLib, Table, Value, VmState};

use self::meter::Meter;
pub(crate) use self::meter::{Allowance, Exceeded, Limits};
use self::values::{ReplyBuilder, command, to_lua};
use crate::commands::reply::Reply;
use crate::commands::split::Command;

mod json;
mod libraries;
mod meter;
mod msgpack;
mod strings;
mod values;

/// A thread drops its interpreter once that holds more, in compiled scripts and garbage.
const KEPT_BYTES_MAX: usize = 8 << 20;
/// How often the time is checked, besides at each call of a function. One instruction can copy megabytes.
const INSTRUCTIONS: u32 = 100;

/// Where a script runs.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Interpreter {
    /// In the thread's own, which keeps scripts compiled. The garbage of earlier scripts shifts the limits a little.
    Shared,
    /// In a new one, where nothing depends on earlier scripts.
    Fresh,
}

/// A script and its input.
#[derive(Copy, Clone)]
pub(crate) struct Invocation<'a> {
    pub(crate) source: &'a [u8],
    pub(crate) keys: &'a [Bytes],
    pub(crate) arguments: &'a [Bytes],
    /// Where `math.random` begins, unless the script calls `math.randomseed`.
    pub(crate) seed: u64,
}

/// One instance of Lua.
struct Engine {
    lua: Lua,
    /// Compiles a script.
    compile: Function,
    /// Runs a compiled script with a function that runs commands.
    execute: Function,
    /// A list of compiled scripts.
    compiled: Table,
    sources: RefCell<Sources>,
    meter: Rc<Meter>,
    /// Whether the running script wants answers in RESP3.
    wants_resp3: Rc<Cell<bool>>,
    /// The state of `math.random`.
    random: Rc<Cell<u64>>,
}

/// Comparing a long text is much faster than hashing it.
#[derive(Default)]
struct Sources {
    /// In the list of compiled scripts.
    positions: BTreeMap<Box<[u8]>, usize>,
    bytes: usize,
}

thread_local!(static SHARED: RefCell<Option<Engine>> = const { RefCell::new(None) });

/// Runs a script. `call` runs a command.
///
/// # Errors
/// If the script needs more than the limits allow.
pub(crate) fn run(
    interpreter: Interpreter,
    invocation: Invocation<'_>,
    limits: Limits,
    call: impl FnMut(Command) -> Result<Reply, Exceeded>,
) -> Result<Reply, Exceeded> {
    let is_shared = interpreter == Interpreter::Shared;
    let kept = if is_shared { SHARED.take() } else { None };
    let result = kept.map_or_else(Engine::new, Ok).and_then(|engine| {
        let result = engine.run(invocation, limits, call);
        if is_shared && engine.lua.used_memory() + engine.sources.borrow().bytes <= KEPT_BYTES_MAX {
            SHARED.set(Some(engine));
        }
        result
    });
    result.or_else(|problem| reason(&problem).map(Reply::error))
}

/// Compiles a script.
///
/// # Errors
/// The answer, if it is not valid.
pub(crate) fn check(source: &[u8], limits: Limits) -> Result<(), Reply> {
    let checked = Engine::new().and_then(|engine| Ok(engine.compile(source, limits)?.map(drop)));
    checked.unwrap_or_else(|problem| Err(reason(&problem).map_or_else(Reply::error, Reply::error)))
}

impl Engine {
    fn new() -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::default())?;
        let meter = Rc::new(Meter::default());
        let host = lua.create_table()?;
        let check = Rc::clone(&meter);
        let hook = Rc::clone(&meter);
        host.set("check", lua.create_function(move |_, ()| check.check())?)?;
        host.set("reason", lua.create_function(|_, problem: Value| Ok(reason_of(&problem)))?)?;
        let wants_resp3 = Rc::new(Cell::new(false));
        let wanted = Rc::clone(&wants_resp3);
        let set_version = move |_: &Lua, version: u8| {
            wanted.set(version == 3);
            Ok(())
        };
        host.set("set_version", lua.create_function(set_version)?)?;
        strings::add(&lua, &host, &meter)?;
        libraries::add(&lua, &host, &meter)?;
        let random = Rc::default();
        libraries::add_random(&lua, &host, &random)?;
        let lists = lua.load(include_str!("lua/lists.lua")).set_name("=redis").into_function()?;
        let prelude = lua.load(include_str!("lua/prelude.lua")).set_name("=redis");
        let (compile, execute) = prelude.call((host, lists))?;
        let triggers = HookTriggers::new().on_calls().every_nth_instruction(INSTRUCTIONS);
        lua.set_global_hook(triggers, move |_, _| hook.check().map(|()| VmState::Continue))?;
        let compiled = lua.create_table()?;
        Ok(Self { lua, compile, execute, compiled, sources: RefCell::default(), meter, wants_resp3, random })
    }

    /// Applies limits to what follows.
    fn limit(&self, limits: Limits) -> mlua::Result<()> {
        self.meter.start(limits);
        self.lua.set_memory_limit(self.lua.used_memory() + limits.memory_bytes).map(drop)
    }

    fn run(
        &self,
        invocation: Invocation<'_>,
        limits: Limits,
        mut call: impl FnMut(Command) -> Result<Reply, Exceeded>,
    ) -> mlua::Result<Reply> {
        let script = match self.compile(invocation.source, limits)? {
            Ok(script) => script,
            Err(invalid) => return Ok(invalid),
        };
        self.limit(limits)?;
        self.wants_resp3.set(false);
        self.random.set(invocation.seed);
        let keys = self.list(invocation.keys)?;
        let arguments = self.list(invocation.arguments)?;
        self.lua.scope(|scope| {
            let run = scope.create_function_mut(|lua, (words, count): (Table, usize)| {
                let reply = match command(&self.meter, &words, count)? {
                    Ok(command) => call(command)?,
                    Err(invalid) => invalid,
                };
                match reply {
                    Reply::Error(reason) => Ok((Value::Nil, Some(reason))),
                    reply => Ok((to_lua(lua, &self.meter, self.wants_resp3.get(), reply)?, None)),
                }
            })?;
            let answer = self.execute.call::<Value>((script, keys, arguments, run))?;
            ReplyBuilder::new(&self.meter).convert(&answer, 0)
        })
    }

    fn list(&self, strings: &[Bytes]) -> mlua::Result<Table> {
        let list = self.lua.create_table_with_capacity(strings.len(), 0)?;
        for string in strings {
            // Strings whose hashes collide take longer and longer.
            self.meter.check()?;
            list.raw_push(self.lua.create_string(string)?)?;
        }
        Ok(list)
    }

    /// The compiled script, or the answer if it is not valid.
    fn compile(&self, source: &[u8], limits: Limits) -> mlua::Result<Result<Function, Reply>> {
        if let Some(position) = self.sources.borrow().positions.get(source) {
            return self.compiled.raw_get(*position).map(Ok);
        }
        // The compiler has limits of its own, which fit the longest command.
        self.limit(Limits { time: limits.time * 10, memory_bytes: limits.memory_bytes * 2 })?;
        let text = self.lua.create_string(source)?;
        let (script, why): (Option<Function>, Option<LuaString>) = self.compile.call((text, "@user_script"))?;
        let Some(script) = script else {
            let why = why.map(|why| why.to_string_lossy()).unwrap_or_default();
            return Ok(Err(Reply::error(format_args!("Error compiling script (new function): {why}"))));
        };
        self.compiled.raw_push(&script)?;
        let mut sources = self.sources.borrow_mut();
        sources.positions.insert(source.into(), self.compiled.raw_len());
        sources.bytes += source.len();
        Ok(Ok(script))
    }
}

/// What a script may know of an error, or the limit that it has reached.
fn reason(problem: &Error) -> Result<String, Exceeded> {
    if let Some(exceeded) = problem.downcast_ref() {
        return Err(*exceeded);
    }
    match problem {
        Error::MemoryError(_) => Err(Exceeded::Memory),
        Error::CallbackError { cause, .. } => reason(cause),
        Error::RuntimeError(text) if text.starts_with("not enough memory") => Err(Exceeded::Memory),
        problem => Ok(problem.to_string().lines().next().unwrap_or_default().into()),
    }
}

fn reason_of(problem: &Value) -> Option<String> {
    if let Value::Error(problem) = problem { reason(problem).ok() } else { None }
}

#[cfg(test)]
mod edge_tests;
#[cfg(test)]
mod tests;
