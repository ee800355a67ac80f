//! What a client is told when no instance answers, and which requests are sent again.

use serde_json::Value;

use super::app::{DONE, HOLD, Held};
use super::{Site, ask, head, hold, send};
use crate::harness::text;

#[test]
fn a_request_that_may_have_run_is_repeated_only_if_that_does_no_harm() {
    let site = Site::near_and_far(&[]);
    let app = &site.apps[0];
    for proxy in &site.nodes {
        for (line, body) in [("POST /", "milk"), ("POST /", ""), ("PATCH /", ""), ("PUT /", "milk")] {
            // The request then gets a connection that was used before.
            ask(proxy, "GET /", &[]);
            let before = app.seen().len();
            let length = format!("content-length: {}", body.len());
            let mut client = send(proxy, head(line, &[&length, HOLD]) + body);
            let Held { request, mut wire } = app.held();
            wire.complete(request).unwrap();
            drop(wire);
            assert_eq!(client.message().outcome(), (502, "unknown"), "{line}");
            assert_eq!(app.seen().len(), before + 1, "{line}");
        }

        let (mut client, first) = hold(proxy, app, "GET /", &[]);
        drop(first);
        app.held().wire.send(DONE);
        assert_eq!(client.message().body, b"done");

        let (mut client, first) = hold(proxy, app, "GET /", &[]);
        drop(first);
        drop(app.held());
        assert_eq!(client.message().outcome(), (502, "unknown"), "a request is repeated only once");
        assert_eq!(proxy.metric("swimring_front_requests_total", &[("outcome", "unknown")]), 5);
        assert_eq!(proxy.metric("swimring_front_retries_total", &[]), 2);
    }
}

#[test]
fn without_an_instance_a_browser_gets_a_page_and_a_program_gets_json() {
    let mut site = Site::new(1, &[]);
    site.apps[0].stop_listening();
    let mut browser = send(&site.nodes[0], head("GET /", &["accept: text/html,*/*"]));
    let json = ask(&site.nodes[0], "POST /", &[]);
    let page = browser.message();
    for answer in [&json, &page] {
        assert_eq!(answer.outcome(), (503, "not_executed"));
        assert_eq!(answer.header("retry-after"), Some("1"));
    }
    assert_eq!(page.header("content-type"), Some("text/html; charset=utf-8"));
    assert!(text(&page.body).contains("503 Service Unavailable") && !text(&page.body).contains("{advice}"));
    let problem: Value = serde_json::from_slice(&json.body).unwrap();
    assert_eq!(json.header("content-type"), Some("application/problem+json"));
    assert_eq!(problem["kind"], "no_instance");
    assert_eq!(problem["outcome"], "not_executed");
}

#[test]
fn an_application_that_does_not_answer_in_time_costs_a_504_and_its_request_is_cancelled() {
    let site = Site::near_and_far(&["--app-timeout", "1"]);
    let waiting: Vec<_> = site.nodes.iter().map(|proxy| hold(proxy, &site.apps[0], "GET /", &[])).collect();
    for (mut client, mut held) in waiting {
        assert_eq!(client.message().outcome(), (504, "unknown"));
        assert!(held.wire.ends());
    }
    assert_eq!(site.apps[0].seen().len(), 2);
}

#[test]
fn when_the_far_node_is_killed_each_request_gets_the_truth() {
    let mut site = Site::new(3, &["--key", "path:1"]);
    let key = site.key_of("c");
    let proxy = &site.nodes[0];
    let app = &site.apps[2];
    let (mut post, _posted) = hold(proxy, app, &format!("POST /{key}"), &[]);
    let (mut get, _got) = hold(proxy, app, &format!("GET /{key}"), &[]);
    let (mut download, mut held) = hold(proxy, app, &format!("GET /{key}"), &[]);
    held.wire.send("HTTP/1.0 200 OK\r\n\r\nthe beginning");
    let begun = download.head().unwrap();
    let explained = proxy.admin_get(&format!("/explain?key={key}")).unwrap();
    let successor = usize::from(explained["next_owner"] == "b");

    site.nodes[2].kill();
    let later = ask(&site.nodes[0], &format!("POST /{key}"), &[]);
    assert_eq!(later.instance(), explained["next_owner"]);
    assert_eq!(post.message().outcome(), (502, "unknown"));
    assert!(download.complete(begun).is_none());
    site.apps[successor].held().wire.send(DONE);
    assert_eq!(get.message().body, b"done");
    assert_eq!(site.apps[0].seen().len() + site.apps[1].seen().len(), 2);
}
