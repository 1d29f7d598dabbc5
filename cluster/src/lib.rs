//! A cluster of nodes with one replicated log.
//!
//! Read the modules in this order; each depends only on those before it. The interfaces to the outside and the
//! configuration (`transport`, `config`); communication between two nodes (`message`, `handshake`, `link`); the applied
//! state and its recovery (`view`, `recovery`, `log_clock`); consensus (`raft`, the only module that uses openraft);
//! what a node knows about leadership, members, sessions, disks and the other nodes (`leadership` to `isolation`); its
//! connections to them (`links`); proposals (`proposal`, `proposer`). A [`Cluster`] combines all of these for one node.
//! On top of it: the services for peers (`peer_service`), becoming a member (`join`), the tasks that run until the node
//! stops (`session_task` to `scrub_task`), and `start`, which starts them.
//!
//! Apart from all that: verification of the directory of a stopped node ([`verify`]) and the restore of a copied log
//! ([`restore`]), which apply the log without a node (`replay`); and [`accept_loss`].

pub mod transport;

#[cfg(any(test, feature = "testing"))]
pub mod sim_wire;

pub mod config;
mod unique_id;

pub mod message;

pub mod handshake;

pub mod link;

mod view;

mod admission;
mod log_clock;
mod recovery;
mod refusal;

mod raft;

pub mod accept_loss;
mod replay;
pub mod restore;
pub mod verify;

mod leadership;
mod membership;

pub mod error;
mod file_requests;
mod messages;
mod peer_report;
mod searches;
mod sessions;
mod work_queue;

mod disk_reserve;
mod heartbeat;
mod isolation;
pub mod status;

mod links;

mod founding;
mod gathering;
mod proposal;
mod proposer;
mod short_appends;

mod cluster;

mod answers;
mod background;
mod blocking;
mod capacity;
mod damage_survey;
mod divergence;
mod join;
mod log_copy;
mod peer_service;
mod rollback;
mod succession;

mod disk_task;
mod guard_task;
mod heartbeat_task;
mod leader_duties;
mod leadership_task;
mod members_task;
mod new_node;
mod peer_events;
mod session_task;

mod clock_watch;
mod repair;
mod repair_task;
mod scrub_task;

mod start;

#[cfg(any(test, feature = "testing"))]
pub mod fuzz;

pub use self::{
    cluster::{Cluster, LogCut, StatusProvider},
    config::Config,
    disk_reserve::DiskStatus,
    error::{Class, Error, ErrorReason, StartError},
    leadership::Leadership,
    raft::Role,
    searches::SearchPhase,
    short_appends::UnfinishedAppend,
    status::{NonVoterReason, Status},
    view::Applied,
};
