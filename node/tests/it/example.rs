//! Runs the example of the documentation as a reader would: instances that share their sessions.

use std::process::Command;

use crate::harness::example::{Example, program, variables};
use crate::harness::http::{Message, Wire};
use crate::harness::{Testbed, text};

fn start(testbed: &Testbed, name: &str, seed: Option<&Example>) -> Example {
    Example::start(Command::new(program("sessions")).envs(variables(testbed.identity(name), seed)))
}

fn request(instance: &Example, method: &str, path: &str, cookie: &str) -> Message {
    Wire::request(&instance.http, method, path, &[("cookie", cookie)])
}

#[test]
fn a_user_stays_logged_in_while_every_instance_is_restarted() {
    let testbed = Testbed::new();
    let mut a = start(&testbed, "a", None);
    let mut b = start(&testbed, "b", Some(&a));
    let login = request(&a, "POST", "/login/ada", "");
    let cookie = login.header("set-cookie").and_then(|cookie| cookie.split(';').next()).expect("there is a cookie");
    assert!(cookie.starts_with("session="), "{cookie}");
    assert_eq!(login.status, 200);
    let mut visits = 0;
    let mut visit = |instance: &Example| {
        visits += 1;
        let page = request(instance, "GET", "/", cookie);
        assert_eq!(page.status, 200);
        assert_eq!(text(&page.body), format!("ada, this is visit {visits}\n"));
    };
    visit(&a);
    visit(&b);
    a.process.stop();
    visit(&b);
    let c = start(&testbed, "c", Some(&b));
    visit(&c);
    b.process.stop();
    visit(&c);
    assert_eq!(request(&c, "POST", "/logout", cookie).status, 200);
    assert_eq!(request(&c, "GET", "/", cookie).status, 401);
}
