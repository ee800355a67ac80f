//! Runs Lua scripts of Redis clients, without files or processes, and with limits of time and memory.
//!
//! `lua/prelude.lua` is what scripts find, and says what they cannot do.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Error, Function, HookTriggers, Lua, LuaOptions, StdLib, Table, Value, Variadic, VmState};
use rustix::time::{ClockId, clock_gettime};

use self::values::{argument, from_lua, to_lua};
use crate::redis::commands::reply::Reply;
use crate::redis::commands::split::Command;

mod json;
mod libraries;
mod texts;
mod values;

/// How much a script may use.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Limits {
    /// How long it may run. The time does not count in which its thread waits for a processor.
    pub(crate) time: Duration,
    /// How much memory it may take, in bytes.
    pub(crate) memory_bytes: usize,
}

/// A script has reached a limit. Nothing that it can catch.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Exceeded {
    #[error("the script runs for too long")]
    Time,
    #[error("the script needs too much memory")]
    Memory,
}

/// Most scripts that a thread keeps compiled.
const COMPILED_MAX: usize = 500;
/// How often the time is looked at, besides each call of a function. One instruction can copy megabytes.
const INSTRUCTIONS: u32 = 100;
/// The name of scripts in errors.
const NAME: &str = "@user_script";

/// Lua in one thread.
struct Engine {
    lua: Lua,
    /// Runs a compiled script with a function that runs commands.
    execute: Function,
    /// What scripts find.
    globals: Table,
    compiled: BTreeMap<[u8; 32], Function>,
    timer: Rc<Timer>,
    /// Whether the present script wants answers of the third version of the protocol.
    is_third: Rc<Cell<bool>>,
}

thread_local!(static ENGINE: RefCell<Option<Engine>> = const { RefCell::new(None) });

/// Runs a script. `call` runs a command.
///
/// # Errors
/// If the script needs more than the limits allow.
pub(crate) fn run(
    script: &[u8],
    (keys, arguments): (&[Bytes], &[Bytes]),
    limits: Limits,
    call: impl FnMut(Command) -> Reply,
) -> Result<Reply, Exceeded> {
    ENGINE.with_borrow_mut(|engine| {
        let kept = engine.take().filter(|engine| engine.compiled.len() < COMPILED_MAX);
        let mut running = match kept.map_or_else(Engine::new, Ok) {
            Ok(running) => running,
            Err(problem) => return Ok(Reply::error(problem)),
        };
        running.timer.start(limits.time);
        let result = running.run(script, (keys, arguments), limits, call);
        running.timer.end();
        let answer = result.or_else(|problem| reason(&problem).map(Reply::error));
        // What the script has left would count as memory of the next one.
        if answer != Err(Exceeded::Memory) || running.lua.gc_collect().is_ok() {
            *engine = Some(running);
        }
        answer
    })
}

/// Compiles a script.
///
/// # Errors
/// The answer, if it is not valid.
pub(crate) fn check(script: &[u8], limits: Limits) -> Result<(), Reply> {
    let check = |engine: &mut Engine| {
        engine.lua.set_memory_limit(engine.lua.used_memory() + limits.memory_bytes)?;
        engine.compile(script).map(|_| ())
    };
    Engine::new().and_then(|mut engine| check(&mut engine)).map_err(|problem| not_compiled(&problem))
}

fn not_compiled(problem: &Error) -> Reply {
    match (problem, reason(problem)) {
        (Error::SyntaxError { message, .. }, _) => {
            Reply::error(format_args!("Error compiling script (new function): {message}"))
        }
        (_, Ok(reason)) => Reply::error(reason),
        (_, Err(exceeded)) => Reply::error(exceeded),
    }
}

impl Engine {
    fn new() -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::default())?;
        let timer = Rc::new(Timer::default());
        // Lua 5.1 forgets the name of a script while it compiles it, unless something else keeps that text.
        lua.set_named_registry_value("name", lua.create_string(NAME)?)?;
        let host = lua.create_table()?;
        let (check, hook) = (Rc::clone(&timer), Rc::clone(&timer));
        host.set("check", lua.create_function(move |_, ()| check.check())?)?;
        host.set("reason", lua.create_function(|_, problem: Value| Ok(reason_of(&problem)))?)?;
        let is_third = Rc::new(Cell::new(false));
        let wanted = Rc::clone(&is_third);
        let set_version = move |_: &Lua, version: u8| {
            wanted.set(version == 3);
            Ok(())
        };
        host.set("set_version", lua.create_function(set_version)?)?;
        texts::add(&lua, &host, &timer)?;
        libraries::add(&lua, &host, &timer)?;
        let prelude = lua.load(include_str!("lua/prelude.lua")).set_name("=redis");
        let (execute, globals) = prelude.call(host)?;
        let triggers = HookTriggers::new().on_calls().every_nth_instruction(INSTRUCTIONS);
        lua.set_global_hook(triggers, move |_, _| hook.check().map(|()| VmState::Continue))?;
        Ok(Self { lua, execute, globals, compiled: BTreeMap::new(), timer, is_third })
    }

    fn run(
        &mut self,
        script: &[u8],
        (keys, arguments): (&[Bytes], &[Bytes]),
        limits: Limits,
        mut call: impl FnMut(Command) -> Reply,
    ) -> mlua::Result<Reply> {
        self.lua.set_memory_limit(self.lua.used_memory() + limits.memory_bytes)?;
        let function = match self.compile(script) {
            Err(problem @ Error::SyntaxError { .. }) => return Ok(not_compiled(&problem)),
            function => function?,
        };
        let Self { lua, execute, globals, .. } = self;
        let (timer, is_third) = (&*self.timer, &*self.is_third);
        is_third.set(false);
        let list = |texts: &[Bytes]| {
            let list = lua.create_table_with_capacity(texts.len(), 0)?;
            for text in texts {
                // Texts that Lua finds hard to tell apart take longer and longer.
                timer.check()?;
                list.raw_push(lua.create_string(text)?)?;
            }
            Ok::<_, Error>(list)
        };
        globals.raw_set("KEYS", list(keys)?)?;
        globals.raw_set("ARGV", list(arguments)?)?;
        let call = RefCell::new(&mut call);
        lua.scope(|scope| {
            let run = scope.create_function(move |lua, arguments: Variadic<Value>| {
                let command: Result<Command, Reply> = arguments.iter().map(argument).collect();
                let reply = match command {
                    Ok(command) if command.is_empty() => {
                        Reply::error("Please specify at least one argument for this redis lib call")
                    }
                    Ok(command) => (call.borrow_mut())(command),
                    Err(error) => error,
                };
                match reply {
                    Reply::Error(reason) => Ok((Value::Nil, Some(reason))),
                    reply => Ok((to_lua(lua, timer, is_third.get(), reply)?, None)),
                }
            })?;
            let (is_done, answer) = execute.call::<(bool, Value)>((function, run))?;
            match (is_done, answer) {
                (false, Value::String(error)) => Ok(Reply::Error(error.to_string_lossy())),
                (_, answer) => from_lua(timer, &answer, 0),
            }
        })
    }

    fn compile(&mut self, script: &[u8]) -> mlua::Result<Function> {
        let name = *blake3::hash(script).as_bytes();
        if let Some(function) = self.compiled.get(&name) {
            return Ok(function.clone());
        }
        let environment = self.globals.raw_get::<Table>("_G")?;
        let chunk = self.lua.load(script).set_name(NAME).set_mode(ChunkMode::Text).set_environment(environment);
        Ok(self.compiled.entry(name).or_insert(chunk.into_function()?).clone())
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

/// So often, nobody looks at the time: a short script must not fail because the machine stood still.
const FREE_CHECKS: u32 = 100;

/// Ends scripts that run for too long.
#[derive(Debug, Default)]
struct Timer {
    free: Cell<u32>,
    /// When to look at the time that the thread has used, and how much that may be.
    next: Cell<Option<(Instant, Duration)>>,
}

impl Timer {
    fn start(&self, time: Duration) {
        self.free.set(FREE_CHECKS);
        self.next.set(Some((Instant::now() + time, used() + time)));
    }

    fn end(&self) {
        self.next.set(None);
    }

    fn check(&self) -> mlua::Result<()> {
        if let Some(left) = self.free.get().checked_sub(1) {
            self.free.set(left);
            return Ok(());
        }
        self.check_now()
    }

    /// For work that can take long by itself.
    fn check_now(&self) -> mlua::Result<()> {
        let Some((at, most)) = self.next.get().filter(|(at, _)| *at <= Instant::now()) else { return Ok(()) };
        match most.checked_sub(used()) {
            Some(left) if !left.is_zero() => {
                self.next.set(Some((Instant::now().max(at) + left, most)));
                Ok(())
            }
            _ => Err(Error::external(Exceeded::Time)),
        }
    }
}

/// How long a processor has worked for this thread.
fn used() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests;
