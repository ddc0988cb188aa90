//! Compares the heartbeats in a peer's digest with this node's (rules P12 and P13).
//!
//! A digest holds a heartbeat either in a *cell*, which has only its low bits and a rough age, or
//! *listed* in full. Members that are not alive share one hash instead. A member's *position* is
//! its index in the digest, and its *place* is its index in the sorted member set.

use std::time::Duration;

use crate::digest::{
    Cell, Digest, Heartbeat, HeartbeatHash, Heartbeats, Layout, Reading, cell_age, read,
};
use crate::liveness::{HeartbeatReport, Liveness};
use crate::members::Member;
use crate::message::Header;
use crate::node::View;

/// The inputs and results of comparing one digest.
pub(in crate::node) struct HeartbeatComparison<'a> {
    view: View<'a>,
    liveness: &'a Liveness,
    header: &'a Header<'a>,
    /// Maps the digest's positions to places.
    layout: &'a Layout,
    /// This node's place in the member set.
    own_place: Option<usize>,
    /// The estimated time for which the digest was in transit.
    delay: Duration,
    /// The digest took much longer than `delay`, so the ages in its cells are too low.
    is_delayed: bool,
    /// The heartbeats that are newer here, for the reply.
    pub(in crate::node) ours: Heartbeats,
    /// The heartbeats that are newer in the digest, each with its member's place.
    pub(in crate::node) newer: Vec<(usize, HeartbeatReport)>,
    /// This node's own heartbeat, if the digest lists it.
    pub(in crate::node) own: Option<Heartbeat>,
    /// This node's heartbeats for the members that neither side considers alive.
    not_alive: Vec<Heartbeat>,
    /// The hash of this node's heartbeats for the members that the sender considers not alive.
    not_alive_hash: HeartbeatHash,
}

impl<'a> View<'a> {
    /// Compares the heartbeats of a digest with the known ones, without recording any.
    ///
    /// `delay` is the estimated transit time, and `is_delayed` means that the real one was much
    /// longer.
    pub(in crate::node) fn compare_heartbeats(
        self,
        layout: &'a Layout,
        digest: &Digest<'_>,
        header: &'a Header<'a>,
        delay: Duration,
        is_delayed: bool,
        liveness: &'a Liveness,
    ) -> HeartbeatComparison<'a> {
        let mut comparison = HeartbeatComparison {
            view: self,
            liveness,
            header,
            layout,
            own_place: layout.set().place_of(&self.config.node_id),
            delay,
            is_delayed,
            ours: Heartbeats::default(),
            newer: Vec::new(),
            own: None,
            not_alive: Vec::new(),
            not_alive_hash: self.members.hash().heartbeats(header.nonce),
        };

        let theirs = &digest.heartbeats;
        let cells = (0_u32..).zip(theirs.cells.iter().copied());
        for (position, cell) in cells.chain(theirs.newer.iter().copied()) {
            comparison.compare_cell(position, cell);
        }
        for heartbeat in &theirs.listed {
            comparison.compare_listed(heartbeat);
        }

        // A different hash does not show which heartbeat differs, so reply with all of them.
        if !comparison.not_alive.is_empty()
            && comparison.not_alive_hash.finish() != theirs.not_alive
        {
            comparison.ours.listed.append(&mut comparison.not_alive);
        }
        comparison.ours.listed.sort_unstable_by_key(|heartbeat| heartbeat.position);
        comparison.ours.listed.dedup_by_key(|heartbeat| heartbeat.position);
        comparison
    }
}

impl HeartbeatComparison<'_> {
    fn compare_cell(&mut self, position: u32, cell: Cell) {
        let place = self.layout.place(position);
        // The sender's heartbeat is in the header, and this node's cannot be newer in a cell.
        let is_own = place.is_some() && place == self.own_place;
        if self.layout.is_sender(position) || is_own {
            return;
        }

        let view = self.view;
        let set = self.layout.set();
        let known = place.and_then(|place| Some((place, view.members.at(set, place)?)));
        match (cell, known) {
            (Cell::Live { heartbeat, age }, Some((place, member))) => {
                self.compare_live(position, place, heartbeat, age, member);
            }
            (Cell::Live { .. }, None) => {}
            (Cell::NotAlive, Some((_, member))) => {
                self.not_alive_hash.add(position, member.vitals.heartbeat());
                // If the member is alive here, the peer needs its full heartbeat: a cell can only
                // be read relative to a recent heartbeat.
                let full = view.heartbeat_of(position, member);
                let list =
                    if member.is_live() { &mut self.ours.listed } else { &mut self.not_alive };
                list.push(full);
            }
            (Cell::NotAlive, None) => self.not_alive_hash.add(position, 0),
        }
    }

    /// Decodes the cell of a member that the sender considers alive, and compares it.
    fn compare_live(
        &mut self,
        position: u32,
        place: usize,
        heartbeat: u8,
        age: u8,
        member: &Member,
    ) {
        let view = self.view;
        let age = cell_age(age, self.header.gossip_interval);
        let age = age.start.saturating_add(self.delay)..age.end.saturating_add(self.delay);

        let known = member.vitals.heartbeat();
        let known_age = view.age_of(member);
        match read(heartbeat, &age, known, known_age, self.liveness.interval_of(member)) {
            Reading::Same => {}
            Reading::Older => match view.cell_of(member) {
                cell @ Cell::Live { .. } => self.ours.newer.push((position, cell)),
                Cell::NotAlive => self.ours.listed.push(view.heartbeat_of(position, member)),
            },
            // The age is wrong, so this may be an older heartbeat that looks later.
            Reading::Newer { .. } if self.is_delayed => {}
            Reading::Newer { heartbeat, age } => {
                let incarnation = member.incarnation;
                let report = HeartbeatReport { incarnation, heartbeat, age: Some(age) };
                self.newer.push((place, report));
            }
        }
    }

    /// Compares a heartbeat that the digest lists in full.
    fn compare_listed(&mut self, theirs: &Heartbeat) {
        let view = self.view;
        let set = self.layout.set();
        let Some(place) = self.layout.place(theirs.position) else { return };
        if Some(place) == self.own_place {
            self.own = Some(*theirs);
            return;
        }

        let Some(member) = view.members.at(set, place) else { return };
        let known = member.vitals.heartbeat();
        let incarnation = member.incarnation;
        // Even a delayed digest counts for a member that is not alive, because all nodes must agree
        // on its highest heartbeat (rule P13).
        let is_unreliable = self.is_delayed && member.is_live();
        if theirs.heartbeat > known && !is_unreliable {
            let age = theirs.age.map(|age| age.saturating_add(self.delay));
            let report = HeartbeatReport { incarnation, heartbeat: theirs.heartbeat, age };
            self.newer.push((place, report));
        } else if theirs.heartbeat < known {
            self.ours.listed.push(view.heartbeat_of(theirs.position, member));
        }
    }
}
