//! Sends a command to its group's leader, and waits for the commit. This is step 2 of the [append path](crate::append).

use klamm_store::Name;
use klamm_store_remote::{DEADLINE, Failure};
use openraft::errors::{ClientWriteError, RaftError};

use crate::{
    command::{Command, Outcome, ValueName},
    error::ReplicaError,
    group::Group,
    router::Route,
    rpc::{DoneOrRedirect, Propose},
};

impl Route {
    /// Commits a command, and returns its outcome. After a failure that is not a refusal, the command may still be committed.
    pub(crate) async fn propose(&self, command: Command) -> Result<Outcome, Failure> {
        match self {
            Self::Local(group) => group.propose(command).await,
            Self::Remote(remote) => Box::pin(remote.call(Propose, &command)).await,
        }
    }
}

impl Group {
    /// Commits a command through this replica if it leads, and otherwise through the leader that it knows.
    async fn propose(&self, command: Command) -> Result<Outcome, Failure> {
        let connections = self.connections()?;
        let commit_here = || self.commit_if_leader(command.clone());
        let forward =
            |leader| connections.call_group(Propose, self.header_for(leader), None, &command, DEADLINE);
        self.run_on_leader(commit_here, forward).await
    }

    /// Hands a command to Raft, which logs, replicates and applies it. A replica that does not lead returns a redirect.
    pub(crate) async fn commit_if_leader(
        &self,
        command: Command,
    ) -> Result<DoneOrRedirect<Outcome>, ReplicaError> {
        if matches!(command, Command::Put { name: ValueName::Journal(Name::Entry(key)), .. } if self.is_fenced(key))
        {
            return Ok(DoneOrRedirect::Done(Outcome::Exists));
        }
        match self.raft.client_write(command).await {
            Ok(applied) => Ok(DoneOrRedirect::Done(applied.data)),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                Ok(DoneOrRedirect::Redirect(to.leader_id))
            }
            Err(error) => Err(ReplicaError::raft(error)),
        }
    }
}
