//! The periodic work of the data plane: it removes unused links and connections, times out dials, and updates metrics.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use swimring_forwarder::Repeat;
use swimring_membership::Member;
use swimring_proto::hello::Class;
use swimring_proto::link::UPKEEP_EVERY;
use tokio::time::MissedTickBehavior;

use super::Calls;
use super::peer_link::PeerLink;
use crate::telemetry::metrics::{self, ReportedTotals};
use crate::transport::keep_alive::is_translated;

pub(super) async fn run_upkeep(calls: Arc<Calls>) {
    let mut upkeep = tokio::time::interval(UPKEEP_EVERY);
    let mut observe = tokio::time::interval(metrics::OBSERVE_EVERY);
    // After a pause, missed ticks are skipped.
    upkeep.set_missed_tick_behavior(MissedTickBehavior::Delay);
    observe.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut reported = ReportedTotals::default();
    let mut slow_members = BTreeSet::new();
    loop {
        let timeout = calls.connections.poll_timeout();
        tokio::select! {
            biased;
            _ = upkeep.tick() => upkeep_links(&calls),
            () = calls.clock.wait_for(timeout) => calls.handle_connection_timeout(),
            () = calls.connections.timeout_changed() => {}
            _ = observe.tick() => {
                update_metrics(&calls, &mut reported);
                metrics::observe_waits(&mut slow_members, &calls.waits());
                calls.tick_load();
            }
        }
    }
}

/// Runs the upkeep of every link, and removes the links and connections that are no longer needed.
fn upkeep_links(calls: &Arc<Calls>) {
    let now = calls.clock.now();
    let view = calls.view();
    let address_of = |node| view.member(node).map(|member| member.record.profile().calls);
    let is_behind_router = address_of(calls.me.node).is_some_and(|own| calls.connections.port().is_translated(own));
    let mut in_use = Vec::new();
    for (process, link) in calls.links.in_order() {
        let is_busy = link.running.lock().has_tasks() || link.long_streams.most_in_use() > 0;
        let needs_keep_alive = is_behind_router || is_peer_translated(calls, &link, address_of(process.node));
        let next_check = link.queue(|link| {
            in_use.extend(link.upkeep(now, is_busy));
            if needs_keep_alive {
                link.keep_alive(now);
            }
            link.next_check(now)
        });
        if let Some(next_check) = next_check {
            calls.deadlines.check_by(next_check, process, &link);
        }
        if calls.links.remove_if_obsolete(process, view.may_return(process)) {
            calls.inbound.admission().forget(process);
        }
    }
    calls.close_unneeded(now, in_use);
}

/// Whether the packets of a link come from another address than the `advertised` one.
fn is_peer_translated(calls: &Calls, link: &PeerLink, advertised: Option<SocketAddr>) -> bool {
    let preferred = link.lock().preferred();
    let seen = preferred.and_then(|conn| calls.connections.find(conn)).map(|connection| connection.remote_address());
    seen.zip(advertised).is_some_and(|(seen, advertised)| is_translated(seen, advertised))
}

fn update_metrics(calls: &Calls, reported: &mut ReportedTotals) {
    metrics::observe_success(reported, calls.succeeded());
    metrics::observe_hops(reported, calls.hops());
    calls.services.update_metrics();

    let view = calls.view();
    let owns_keys = view.member(view.me().node).is_some_and(Member::serves);
    metrics::observe_ready(calls.is_confirmed_now(&view) && owns_keys);

    // Copied out, because the application's recorder of metrics must not run under a lock.
    let admission = calls.inbound.admission();
    let stats = admission.stats();
    let running = admission.running();
    let remembered = admission.remembered();
    drop(admission);
    metrics::observe_admission(reported, &stats, running, remembered);

    metrics::observe_repeats_left(calls.retry_budget.lock().left(Repeat::Trouble));
    metrics::observe_connections(Class::Calls, calls.connections.kept());
    metrics::observe_breakers_open(calls.links.all().iter().filter(|link| link.lock().is_broken()).count());
}
