//! What each member believes about the others, and how updates change that.

use std::time::Duration;

use swimring_membership::Instant;

use super::{Claim, Cluster, Event, Failure, Id, Kind, Update};

/// What a member believes about another one.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) claim: Claim,
    pub(super) incarnation: u32,
    pub(super) since: Instant,
    /// Boxed to keep rows small: they are iterated all the time, and few members are suspected.
    suspicion: Option<Box<Suspicion>>,
}

#[derive(Clone, Debug)]
struct Suspicion {
    began: Instant,
    /// The members that suspect the subject, including the first one.
    by: Vec<Id>,
    confirmations: u32,
    min: Duration,
    max: Duration,
}

impl Default for Row {
    fn default() -> Self {
        Self { claim: Claim::Alive, incarnation: 1, since: Instant::ORIGIN, suspicion: None }
    }
}

impl Row {
    pub(super) fn is_alive(&self) -> bool {
        self.claim == Claim::Alive
    }
}

impl Suspicion {
    /// When the suspicion times out. `SHARES` holds ln(c+1)/ln(k+1) in thousandths, for c of k confirmations and k up to 3.
    fn deadline(&self) -> Instant {
        const SHARES: [&[u64]; 4] = [&[1_000], &[0, 1_000], &[0, 631, 1_000], &[0, 500, 792, 1_000]];
        let shares = SHARES[self.confirmations.min(3) as usize];
        let confirmed = (self.by.len() - 1).min(shares.len() - 1);
        let shrunk = (self.max - self.min) * shares[confirmed] as u32 / 1_000;
        self.began + (self.max - shrunk).max(self.min)
    }

    /// Adds a confirmation. Returns false if `by` has confirmed before, or no more confirmations are needed.
    fn confirm(&mut self, by: Id) -> bool {
        let new = self.by.len() <= self.confirmations as usize && !self.by.contains(&by);
        if new {
            self.by.push(by);
        }
        new
    }
}

impl Cluster {
    pub(super) fn on_update(&mut self, id: Id, update: Update) {
        match update.claim {
            Claim::Alive => self.on_alive(id, update),
            Claim::Suspect => self.on_suspect(id, update),
            Claim::Dead => self.on_dead(id, update),
        }
    }

    fn on_alive(&mut self, id: Id, update: Update) {
        let now = self.now;
        let member = &mut self.members[id];
        if update.about == id
            || member.rows[update.about].as_ref().is_some_and(|row| update.incarnation <= row.incarnation)
        {
            return;
        }
        let row = Row { claim: Claim::Alive, incarnation: update.incarnation, since: now, suspicion: None };
        let known = member.rows[update.about].replace(row).is_some();
        if !known {
            let position = self.rng.index(member.order.len() + 1);
            member.order.insert(position, update.about);
        }
        member.broadcasts.push(update);
    }

    /// Refutes an accusation with a higher incarnation. With local health, being accused is also a sign that this member is slow.
    fn refute(&mut self, id: Id, accused: u32) {
        let member = &mut self.members[id];
        member.incarnation = (member.incarnation + 1).max(accused + 1);
        member.broadcasts.push(Update { about: id, claim: Claim::Alive, incarnation: member.incarnation, by: id });
        self.judge_health(id, 1);
    }

    pub(super) fn judge_health(&mut self, id: Id, change: i64) {
        if self.model.lha_probe {
            let health = i64::from(self.members[id].health) + change;
            self.members[id].health = health.clamp(0, i64::from(self.model.health_max)) as u32;
        }
    }

    pub(super) fn on_suspect(&mut self, id: Id, update: Update) {
        if update.about == id {
            if update.incarnation >= self.members[id].incarnation {
                self.refute(id, update.incarnation);
            }
            return;
        }
        let now = self.now;
        let about = update.about;
        let min = self.suspicion_min;
        let lha = self.model.lha_suspicion;
        let max = if lha { min * self.model.beta } else { min };
        let confirmations = if lha { self.model.confirmations } else { 0 };
        let member = &mut self.members[id];
        let Some(row) = member.rows[about].as_mut().filter(|row| update.incarnation >= row.incarnation) else { return };
        if let Some(suspicion) = &mut row.suspicion {
            if suspicion.confirm(update.by) {
                let due = suspicion.deadline().max(now);
                member.broadcasts.push(update);
                self.after_waking(due, Event::Suspicion { at: id, about });
            }
            return;
        }
        if row.claim != Claim::Alive {
            return;
        }
        let suspicion = Box::new(Suspicion { began: now, by: vec![update.by], confirmations, min, max });
        let due = suspicion.deadline();
        *row = Row { claim: Claim::Suspect, incarnation: update.incarnation, since: now, suspicion: Some(suspicion) };
        member.broadcasts.push(update);
        self.after_waking(due, Event::Suspicion { at: id, about });
    }

    pub(super) fn on_suspicion_due(&mut self, id: Id, about: Id) {
        let Some(row) = &self.members[id].rows[about] else { return };
        if row.suspicion.as_ref().is_some_and(|suspicion| suspicion.deadline() <= self.now) {
            let incarnation = row.incarnation;
            self.on_dead(id, Update { about, claim: Claim::Dead, incarnation, by: id });
        }
    }

    fn on_dead(&mut self, id: Id, update: Update) {
        if update.about == id {
            if update.incarnation >= self.members[id].incarnation {
                self.refute(id, update.incarnation);
            }
            return;
        }
        let now = self.now;
        let member = &mut self.members[id];
        let row = member.rows[update.about].as_mut();
        let Some(row) = row.filter(|row| update.incarnation >= row.incarnation && row.claim != Claim::Dead) else {
            return;
        };
        *row = Row { claim: Claim::Dead, incarnation: update.incarnation, since: now, suspicion: None };
        member.broadcasts.push(update);
        self.failures.push(Failure { at: now, observer: id, subject: update.about });
    }

    // Exchanges of full state.

    pub(super) fn on_push_pull_tick(&mut self, id: Id) {
        if self.members[id].push_pull.is_none()
            && let Some(other) = self.pick(id, 1, |_, row| row.is_alive()).first().copied()
        {
            if self.members[id].blocked {
                self.members[id].push_pull = Some(other);
            } else {
                self.push_pull(id, other);
            }
        }
    }

    pub(super) fn push_pull(&mut self, id: Id, other: Id) {
        let kind = Kind::State { rows: self.state(id), asked_at: self.now, is_reply: false };
        self.send_packet(id, other, super::Packet { from: id, kind, updates: Vec::new() });
    }

    fn state(&self, id: Id) -> Vec<Update> {
        let member = &self.members[id];
        let known = member.rows.iter().enumerate().filter_map(|(about, row)| Some((about, row.as_ref()?)));
        let rows = known.map(|(about, row)| {
            if about == id {
                Update { about, claim: Claim::Alive, incarnation: member.incarnation, by: id }
            } else {
                Update { about, claim: row.claim, incarnation: row.incarnation, by: id }
            }
        });
        rows.collect()
    }

    pub(super) fn on_state(&mut self, id: Id, from: Id, rows: Vec<Update>, asked_at: Instant, is_reply: bool) {
        if self.now.since(asked_at) > Duration::from_secs(self.model.tcp_timeout_s) {
            return;
        }
        if !is_reply {
            let kind = Kind::State { rows: self.state(id), asked_at, is_reply: true };
            self.send_packet(id, from, super::Packet { from: id, kind, updates: Vec::new() });
        }
        for row in rows {
            match row.claim {
                Claim::Alive => self.on_alive(id, row),
                // A member that the peer considers dead is only suspected at first.
                Claim::Suspect | Claim::Dead => self.on_suspect(id, Update { claim: Claim::Suspect, by: id, ..row }),
            }
        }
    }
}
