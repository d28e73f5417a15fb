//! One group's part of a backup, as the node that makes the backup sees it. Dropping it releases the leader's image.

use std::net::Ipv4Addr;
use std::time::Duration;

use bytes::BytesMut;
use kvorum_control::plane::Route;
use kvorum_protocol::slot::SlotSet;
use kvorum_raft::Channel;
use kvorum_topology::GroupId;

use crate::backup::leader::{Answer, HeldImage, Step};
use crate::forward::{Call, Opening, seal, unseal};
use crate::local_node::LocalNode;

/// Short, so that the successor of a silent leader can still be asked.
const TAKE_WAIT_MAX: Duration = Duration::from_secs(5);
const SURVEY_WAIT_MAX: Duration = Duration::from_secs(240);
const FETCH_WAIT_MAX: Duration = Duration::from_secs(60);

pub struct Part {
    pub group: GroupId,
    /// The slots in the image.
    pub slots: SlotSet,
    holder: Holder,
    /// The answer to a `Fetch` that was sent ahead.
    pub fetched: Option<Answer>,
}

enum Holder {
    Local(Box<HeldImage>),
    Remote(Channel),
}

impl Part {
    /// Has the group's leader take an image. `None` if no leader answers.
    pub async fn take(group: GroupId, wanted: SlotSet, local: &LocalNode) -> Option<Self> {
        let control = &local.control;
        let holder = match control.routes.route_group(group) {
            Route::Local(_) => Holder::Local(Box::default()),
            Route::Moved(_) => {
                let channel = control.peers.open_channel(control.routes.leader_of_group(group)?)?;
                let no_client = Opening { id: 0, address: (Ipv4Addr::UNSPECIFIED, 0).into() };
                channel.sender().send(seal(BytesMut::new(), &no_client));
                channel.sender().send(Call::Backup.alone());
                Holder::Remote(channel)
            }
            Route::Park | Route::Down => return None,
        };
        let mut part = Self { group, slots: SlotSet::default(), holder, fetched: None };
        let Answer::Taken(slots) = part.ask(Step::Take { group, wanted }, local).await? else { return None };
        Some(Self { slots, ..part })
    }

    /// Tells the leader that the backup advances. A lost image is noticed at the part's next turn.
    pub fn hold(&self) {
        match &self.holder {
            Holder::Local(held) => held.note_progress(),
            Holder::Remote(channel) => drop(channel.sender().send(seal(BytesMut::new(), &Step::Hold))),
        }
    }

    /// `None` if the image is lost.
    pub async fn ask(&mut self, step: Step, local: &LocalNode) -> Option<Answer> {
        let wait_max = match step {
            Step::Take { .. } => TAKE_WAIT_MAX,
            Step::Survey { .. } => SURVEY_WAIT_MAX,
            Step::Fetch | Step::Hold => FETCH_WAIT_MAX,
        };
        let answer = async {
            match &mut self.holder {
                Holder::Local(held) => held.answer(step, local).await,
                Holder::Remote(channel) => {
                    channel.sender().send(seal(BytesMut::new(), &step)).then_some(())?;
                    unseal(channel.receive().await?).map(|(_, answer)| answer)
                }
            }
        };
        tokio::time::timeout(wait_max, answer).await.ok()?
    }
}
