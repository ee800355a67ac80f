//! Keeps a joining node without keys for as long as its share of the values would not fit.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use swimring_membership::{Member, Phase, State};
use swimring_proto::capacity::{Admission, Applicant, Census, Seat, Seats};
use swimring_proto::eligibility::Reason;
use swimring_proto::member_report::MemberReport;
use swimring_proto::report::{Question, Report};
use swimring_proto::view::{View, ring_member};

use super::Host;
use crate::keeper::Keeper;
use crate::log_event;

/// How many owners are asked, and how many other joiners.
const ASKED_MAX: usize = 8;
/// How often a node without room asks again, unless the ring changes first.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// How a node has come to be admitted.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Admitted {
    Alone,
    /// Other joiners may count on it, or it on them. So it must not take its time.
    WithOthers,
}

type Reports = BTreeMap<String, MemberReport>;

impl Host {
    pub(super) async fn await_room(&self, keeper: &dyn Keeper) -> Admitted {
        let mut has_waited = false;
        loop {
            let view = self.view();
            let reports = self.ask_about_room(&view, keeper).await;
            let holding = match judge(&view, &reports) {
                Admission::NoRoom(holding) => holding,
                Admission::Fits | Admission::Needed if !has_waited => return Admitted::Alone,
                Admission::Fits | Admission::Needed | Admission::FitsWithOthers => break,
            };
            if !std::mem::replace(&mut has_waited, true) {
                let share_percent = (100.0 * holding.share).round() as u64;
                let fill_percent = (100.0 * holding.fill.unwrap_or_default()).round() as u64;
                log_event!(
                    self.log(),
                    WARN,
                    event = "no_room",
                    share_percent,
                    fill_percent,
                    "{}",
                    Reason::NoRoom.text()
                );
                self.set_reason(Reason::NoRoom, true).await;
            }
            let ring = view.value_ring().digest();
            let census = census(&view, &reports);
            drop(view);
            _ = tokio::time::timeout(ASK_EVERY, self.wait_for(|view| view.value_ring().digest() != ring)).await;
            // The first node of a zone gets all values until the next one follows, so there is no time to ask again.
            if fits_now(&census, &self.view()) {
                break;
            }
        }
        log_event!(self.log(), INFO, event = "ready", "this node has room for its share of the values");
        self.set_reason(Reason::NoRoom, false).await;
        Admitted::WithOthers
    }

    /// A member that has just died would hold the node up. So most answers are enough to let it in.
    async fn ask_about_room(&self, view: &View, keeper: &dyn Keeper) -> Reports {
        let mut own = MemberReport::from(Some(Report { data: keeper.counts(), ..Report::default() }));
        keeper.add_to(&mut own);
        let mut reports = Reports::from([(self.name().to_string(), own)]);
        let is_joining =
            |member: &Member| member.record.phase() == Phase::Joining && member.record.profile().weight > 0;
        let owners = sample(view, Member::owns);
        self.gather(&owners, &mut reports, |reports| {
            2 * (reports.len() - 1) >= owners.len() && judge(view, reports) == Admission::Fits
        })
        .await;
        if matches!(judge(view, &reports), Admission::NoRoom(_)) {
            self.gather(&sample(view, is_joining), &mut reports, |_| false).await;
        }
        reports
    }

    async fn gather(&self, members: &[&Member], reports: &mut Reports, is_enough: impl Fn(&Reports) -> bool) {
        let question = &Question::default();
        let timeout = self.0.probe_period.max(Duration::from_secs(1));
        let mut answers = FuturesUnordered::new();
        for member in members {
            let name = name_of(member);
            let asking = self.ask_member(member.record.id(), question, timeout);
            answers.push(async move { asking.await.map(|(_, report)| (name, report)) });
        }
        while let Some(answer) = answers.next().await {
            reports.extend(answer);
            if is_enough(reports) {
                return;
            }
        }
    }
}

/// Some other healthy members. Each joiner begins after its own id, so that not all ask the same ones.
fn sample(view: &View, is_wanted: impl Fn(&Member) -> bool) -> Vec<&Member> {
    let me = view.me().node;
    let others = view.members().filter(|member| member.record.id() != me && member.is_healthy());
    let mut members = Vec::from_iter(others.filter(|member| is_wanted(member)));
    members.sort_by_key(|member| member.record.id() < me);
    members.truncate(ASKED_MAX);
    members
}

fn judge(view: &View, reports: &Reports) -> Admission {
    let own = view.member(view.me().node).expect("a node lists itself");
    let others = || view.members().filter(|member| member.record.id() != own.record.id());
    let waits_for_room = |member: &&Member| {
        let reason = reports.get(&name_of(member)).and_then(|report| report.reason.as_deref());
        !member.owns() && reason == Some(Reason::NoRoom.code())
    };
    let has_died = |member: &Member| member.state == State::Down && member.record.phase() == Phase::Ready;
    // If that was this node's last process, only the stores still know it.
    let stores = || reports.values().filter_map(|report| report.basics.as_ref()?.data.as_ref());
    let applicant = Applicant {
        name: name_of(own),
        seat: seat_of(own),
        waiting: seats(others().filter(waits_for_room)),
        has_dead_member: others().any(has_died) || stores().any(|store| store.toll.is_some()),
        are_values_missing: reports.values().any(|report| !report.gap_members.is_empty()),
    };
    census(view, reports).judge(&applicant)
}

fn census(view: &View, reports: &Reports) -> Census {
    let others = view.members().filter(|member| member.record.id() != view.me().node);
    Census::new(seats(others.filter(|member| member.owns())), reports)
}

/// Whether this node's share fits beside the present owners, by an earlier census.
fn fits_now(census: &Census, view: &View) -> bool {
    let own = view.member(view.me().node).expect("a node lists itself");
    let owners = seats(view.members().filter(|member| member.owns()).chain([own]));
    !census.forecast(&owners)[&name_of(own)].overflows()
}

fn seats<'a>(members: impl Iterator<Item = &'a Member>) -> Seats {
    members.map(|member| (name_of(member), seat_of(member))).collect()
}

fn seat_of(member: &Member) -> Seat {
    Seat::from(&ring_member(member))
}

fn name_of(member: &Member) -> String {
    member.record.profile().name.to_string()
}
