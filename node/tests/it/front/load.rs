//! Requests with a key count at the member whose instance serves them.

use super::{Site, head};
use crate::harness::http::Wire;
use crate::harness::{TIMEOUT, eventually};
use crate::load::wait_for_hot_key;

#[test]
fn a_key_with_a_twentieth_of_an_instances_requests_is_listed_whichever_proxy_takes_them() {
    let site = Site::near_and_far(&["--key", "path:2"]);
    for proxy in &site.nodes {
        let mut client = Wire::connect(proxy.front.as_ref().unwrap());
        for number in 0..200 {
            let key = if number % 20 == 0 { "lobby".into() } else { number.to_string() };
            client.send(head(&format!("GET /rooms/{key}"), &[]));
            assert_eq!(client.message().instance(), "a");
        }
    }
    let members = eventually("a has heard of all requests", TIMEOUT, || {
        let members = site.nodes[1].admin_get("/cluster")?["members"].clone();
        (members[0]["load"]["served"] == 400).then_some(members)
    });
    assert_eq!(members[1]["load"]["served"], 0);
    assert_eq!(wait_for_hot_key(&site.nodes[1], "front door", "lobby")[..2], ["a", "20"]);
}
