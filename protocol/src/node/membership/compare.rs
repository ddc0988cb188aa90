//! Compares the heartbeats in a digest with those that this node knows (rules P12 and P13).

use std::time::Duration;

use crate::digest::{
    Cell, Digest, Heartbeat, HeartbeatHash, Heartbeats, Layout, Reading, cell_age, read,
};
use crate::liveness::{HeartbeatReport, Liveness};
use crate::members::Member;
use crate::message::Header;
use crate::node::View;

/// Compares the heartbeats that a peer knows with those that this node knows.
pub(in crate::node) struct HeartbeatComparison<'a> {
    view: View<'a>,
    liveness: &'a Liveness,
    header: &'a Header<'a>,
    /// The members of the peer's digest.
    layout: &'a Layout,
    /// This node's place in the member set.
    own_place: Option<usize>,
    /// The estimated time for which the digest was in transit.
    delay: Duration,
    /// The digest took much longer than `delay`, so the ages in its cells are too low.
    is_late: bool,
    /// What the sender does not know yet.
    pub(in crate::node) ours: Heartbeats,
    /// What this node does not know yet, by place in the member set.
    pub(in crate::node) newer: Vec<(usize, HeartbeatReport)>,
    /// This node's own heartbeat as the sender knows it.
    pub(in crate::node) own: Option<Heartbeat>,
    /// What this node knows of members that neither of the two considers alive.
    not_alive: Vec<Heartbeat>,
    /// Hash of the heartbeats of members that the sender does not consider alive, as this node
    /// knows them.
    not_alive_hash: HeartbeatHash,
}

impl<'a> View<'a> {
    /// Compares the heartbeats of a digest, which was on its way for about as long as `delay`
    /// unless it `is_late`, with the known ones.
    pub(in crate::node) fn compare_heartbeats(
        self,
        layout: &'a Layout,
        digest: &Digest<'_>,
        header: &'a Header<'a>,
        delay: Duration,
        is_late: bool,
        liveness: &'a Liveness,
    ) -> HeartbeatComparison<'a> {
        let mut comparison = HeartbeatComparison {
            view: self,
            liveness,
            header,
            layout,
            own_place: layout.set().place_of(&self.config.node_id),
            delay,
            is_late,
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
        // Each of the two nodes knows its own heartbeat best.
        if self.layout.is_sender(position) || place.is_some() && place == self.own_place {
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

    /// Compares the heartbeat and the age in the cell of a live member with what is known of it.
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
            Reading::Newer(..) if self.is_late => {}
            Reading::Newer(heartbeat, age) => {
                let incarnation = member.incarnation;
                let report = HeartbeatReport { incarnation, heartbeat, age: Some(age) };
                self.newer.push((place, report));
            }
        }
    }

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
        // Of members that are not alive, all nodes must agree on the highest (rule P13).
        if theirs.heartbeat > known && !(self.is_late && member.is_live()) {
            let age = theirs.age.map(|age| age.saturating_add(self.delay));
            let report = HeartbeatReport { incarnation, heartbeat: theirs.heartbeat, age };
            self.newer.push((place, report));
        } else if theirs.heartbeat < known {
            self.ours.listed.push(view.heartbeat_of(theirs.position, member));
        }
    }
}
