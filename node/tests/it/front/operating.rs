//! What operators see of the proxy: its options, `status`, `explain` and the metrics.

use super::app::App;
use super::routing::log_in;
use super::{Site, ask};
use crate::harness::process::assert_fails;
use crate::harness::{TIMEOUT, Testbed, eventually};

#[test]
fn a_node_with_wrong_options_exits_and_says_why() {
    let testbed = Testbed::new();
    for (options, reason) in [
        ("--front 127.0.0.1:0 --key cookie:sid", "use --session-cookie"),
        ("--front 127.0.0.1:0 --key path:0", "from 1 on"),
        ("--front 127.0.0.1:0 --key header:x-id --session-header X-Id", "remove it"),
        ("--front 127.0.0.1:0 --session-header Cookie", "use --session-cookie"),
        ("--front 127.0.0.1:0 --proxy-protocol", "needs --trust-proxy"),
        ("--front 127.0.0.1:0 --session-cookie sid=1", "name of the cookie"),
        ("--front 127.0.0.1:0 --trust-proxy everybody", "an IP address"),
        ("--front 127.0.0.1:0 --app-health /healthz", "--app <"),
        ("--app 3000", "HOST:PORT"),
        ("--key path:1", "without --front"),
        ("--front-tls 127.0.0.1:0", "--tls-cert"),
    ] {
        let mut command = testbed.node_command("a", "a", &[], &options.split(' ').collect::<Vec<_>>());
        // If the node wrongly accepts the options, it still exits at once.
        let output = command.arg("--until-stdin-closes").output().unwrap();
        assert_fails(&output, 2, reason);
    }
}

#[test]
fn a_configuration_file_may_hold_flags_and_options_that_need_each_other() {
    let testbed = Testbed::new();
    let app = App::start("a");
    let file = testbed.path_to("node.toml");
    let options = "app-health = '/healthz'\nfront = '127.0.0.1:0'\naccess-log = true\nproxy-protocol = false";
    std::fs::write(&file, format!("app = '{}'\n{options}", app.address)).unwrap();
    let proxy = testbed.node("a", &[], &["--config", &file]);
    ask(&proxy, "GET /logged", &[]).instance();
    proxy.wait_for_log("/logged");
}

#[test]
fn status_explain_and_the_metrics_show_requests_and_an_ill_application() {
    let mut site = Site::new(2, &["--key", "path:1"]);
    let key = site.key_of("b");
    let proxy = &site.nodes[0];
    for line in ["GET /", &format!("GET /{key}"), &format!("GET /{key}")] {
        ask(proxy, line, &[]).instance();
    }
    ask(proxy, "GET /", &["host: second.test"]);
    let requests = |outcome| proxy.metric("swimring_front_requests_total", &[("outcome", outcome)]);
    assert_eq!(["answered", "refused", "not_executed", "unknown"].map(requests), [3, 1, 0, 0]);
    assert_eq!(["near", "far"].map(|at| proxy.metric("swimring_front_routed_total", &[("route", at)])), [1, 2]);
    assert_eq!(site.nodes[1].metric("swimring_app_well", &[]), 1);
    assert!(proxy.stdout(&["explain", &key]).contains("go to the application at b"));
    assert!(!proxy.stdout(&["status", "--json"]).contains("app_ill"));

    site.apps[1].stop_listening();
    site.wait_for_health("b", "ill");
    let proxy = &site.nodes[0];
    assert_eq!(site.nodes[1].metric("swimring_app_well", &[]), 0);
    assert!(proxy.stdout(&["explain", &key]).contains("go to the application at a, because"));
    eventually("status names the application", TIMEOUT, || {
        let status = proxy.stdout(&["status"]);
        (status.contains("application at b is ill") && status.contains("refuses connections")).then_some(())
    });
}

#[test]
fn explain_says_where_a_pin_leads() {
    let site = Site::new(2, &["--session-cookie", "sid"]);
    let session = log_in(&site.nodes[1]);
    let explained = site.nodes[0].stdout(&["explain", session.split_once("; ").unwrap().1]);
    assert!(explained.contains("it is a pin: its requests go to the application at b"), "{explained}");
}
