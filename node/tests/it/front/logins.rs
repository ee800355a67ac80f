//! NTLM and Negotiate authenticate a connection, so the proxy must not share it between clients.

use super::{Site, ask, head, send};
use crate::harness::http::Wire;

/// Sends a request, and returns the instance and the connection that it has reached.
fn connection_of(client: &mut Wire, line: &str, headers: &[&str]) -> String {
    client.send(head(line, headers));
    let answer = client.message();
    format!("{} {}", answer.instance(), answer.header("x-connection").expect("the application names it"))
}

#[test]
fn a_connection_that_has_logged_in_serves_all_requests_of_its_client_and_no_others() {
    let mut site = Site::new(2, &[]);
    site.add_node(&[]);
    for proxy in [&site.nodes[0], &site.nodes[2]] {
        for login in ["authorization: NTLM dXNlcg==", "authorization: negotiate dXNlcg=="] {
            let mut user = send(proxy, "");
            let mut visitor = send(proxy, "");
            let own = connection_of(&mut user, "GET /", &[login]);
            for headers in [&[login][..], &[], &["accept: text/event-stream"], &[]] {
                assert_ne!(connection_of(&mut visitor, "GET /", &[]), own);
                assert_ne!(connection_of(&mut send(proxy, ""), "GET /", &[login]), own);
                assert_eq!(connection_of(&mut user, "POST /", headers), own);
                assert_eq!(connection_of(&mut user, "GET /", headers), own);
            }
            drop(user);
            assert_ne!(connection_of(&mut visitor, "GET /", &[]), own);
        }
    }
}

#[test]
fn a_client_keeps_its_login_at_each_instance_and_does_not_delay_a_deploy() {
    let mut site = Site::new(2, &["--key", "path:1", "--drain", "600"]);
    let lines = ["a", "b"].map(|name| format!("GET /{}", site.key_of(name)));
    let mut user = send(&site.nodes[0], "");
    let own = lines.each_ref().map(|line| connection_of(&mut user, line, &["authorization: NTLM dXNlcg=="]));
    assert_eq!(lines.each_ref().map(|line| connection_of(&mut user, line, &[])), own);

    site.nodes[1].stop();
    assert_eq!(ask(&site.nodes[0], &lines[1], &[]).instance(), "a");
}

#[test]
fn a_login_outlasts_failed_health_checks() {
    let mut site = Site::new(0, &[]);
    site.add_instance(&["--app-health", "/healthz"]);
    let mut user = send(&site.nodes[0], "");
    let own = connection_of(&mut user, "GET /", &["authorization: NTLM dXNlcg=="]);
    site.apps[0].set_healthy(false);
    site.wait_for_health("a", "failing");
    assert_eq!(connection_of(&mut user, "GET /", &[]), own);
}
