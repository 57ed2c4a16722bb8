//! Topics: create, delete, grow.

use std::time::Duration;

use klamm_protocol::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, ErrorCode, Message as _, Request,
    create_partitions::CreatePartitionsTopic,
    create_topics::{CreatableTopic, CreatableTopicConfig},
    delete_topics::DeleteTopicState,
};

use crate::{Client, Error, Result, backoff::Backoff, connection::Answer};

/// A topic to be.
#[derive(Debug, Clone, Default)]
pub struct NewTopic {
    /// Its name.
    pub name: String,
    /// Partitions; the broker's default if `None`.
    pub partitions: Option<i32>,
    /// Replicas; the broker's default if `None`.
    pub replicas: Option<i16>,
    /// Its configuration.
    pub configs: Vec<(String, String)>,
}

impl Client {
    fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout().as_millis()).unwrap_or(i32::MAX)
    }

    /// Asks the controller; again when it has moved.
    pub(super) async fn ask_controller<R: Request>(
        &self,
        request: &R,
        code: impl Fn(&R::Response<'_>) -> ErrorCode,
    ) -> Result<Answer<R>> {
        let mut backoff = self.backoff();
        loop {
            let answer = self.controller().await?.ask(request, i16::MAX, self.timeout()).await?;
            let (code, throttle_ms) = answer.get().map(|told| (code(&told), told.throttle_time_ms()))?;
            if code == ErrorCode::THROTTLING_QUOTA_EXCEEDED
                && self.wait_for_quota(&backoff, throttle_ms).await
            {
                continue;
            }
            if code != ErrorCode::NOT_CONTROLLER {
                return Ok(answer);
            }
            let what = format!("{} at the controller", R::API);
            let error = Error::Refused { what: what.clone(), code, message: None };
            self.pause(&mut backoff, &what, error).await?;
        }
    }

    /// Waits as long as a broker asked for (KIP-599). False, at once, if the deadline would pass meanwhile.
    async fn wait_for_quota(&self, backoff: &Backoff, throttle_ms: i32) -> bool {
        let wait = Duration::from_millis(throttle_ms.max(1).unsigned_abs().into());
        let has_time = wait < backoff.left(self.env().clock.monotonic());
        if has_time {
            tokio::time::sleep(wait).await;
        }
        has_time
    }

    /// Makes a topic and waits until it can be used.
    pub async fn create_topic(&self, new: &NewTopic) -> Result<()> {
        let config = |(name, value): &(String, String)| CreatableTopicConfig {
            name: name.clone().into(),
            value: Some(value.clone().into()),
        };
        let topic = CreatableTopic {
            name: (&new.name).into(),
            num_partitions: new.partitions.unwrap_or(-1),
            replication_factor: new.replicas.unwrap_or(-1),
            assignments: vec![],
            configs: new.configs.iter().map(config).collect(),
        };
        let timeout_ms = self.timeout_ms();
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms, validate_only: false };
        let first = |told: &klamm_protocol::CreateTopicsResponse<'_>| {
            told.topics.first().map_or(ErrorCode::NONE, |topic| topic.error_code)
        };
        let answer = self.ask_controller(&request, first).await?;
        for topic in answer.get()?.topics {
            let what = || format!("can't create topic {}", new.name);
            Error::check(topic.error_code, topic.error_message.as_deref(), what)?;
        }
        // A broker may hear of it a little later.
        let mut backoff = self.backoff();
        loop {
            match self.topic(&new.name, false).await {
                Ok(_) => return Ok(()),
                // The topic was created, but Create does not imply Describe.
                Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => return Ok(()),
                Err(Error::NoTopic { .. }) => {
                    let what = format!("waiting for topic {}", new.name);
                    let code = ErrorCode::LEADER_NOT_AVAILABLE;
                    let error = Error::Refused { what: what.clone(), code, message: None };
                    self.pause(&mut backoff, &what, error).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Deletes topics: what became of each. Those that a quota holds back are tried again until the timeout (KIP-599).
    pub async fn delete_topics(&self, names: &[String]) -> Result<Vec<(String, Result<()>)>> {
        let (backoff, mut names, mut outcomes) = (self.backoff(), names.to_vec(), Vec::new());
        loop {
            let (told, throttle_ms) = self.delete_once(&names).await?;
            let is_held = |error: &Error| error.code() == Some(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
            let (held, settled): (Vec<_>, Vec<_>) =
                told.into_iter().partition(|(_, done)| done.as_ref().is_err_and(is_held));
            outcomes.extend(settled);
            if held.is_empty() || !self.wait_for_quota(&backoff, throttle_ms).await {
                outcomes.extend(held);
                return Ok(outcomes);
            }
            names = held.into_iter().map(|(name, _)| name).collect();
        }
    }

    /// What became of each topic, and the throttle time.
    #[klamm_env::boxed]
    async fn delete_once(&self, names: &[String]) -> Result<(Vec<(String, Result<()>)>, i32)> {
        let state =
            |name: &String| DeleteTopicState { name: Some(name.clone().into()), ..Default::default() };
        let request = DeleteTopicsRequest {
            topics: names.iter().map(state).collect(),
            topic_names: names.iter().map(|name| name.clone().into()).collect(),
            timeout_ms: self.timeout_ms(),
        };
        let connection = self.controller().await?;
        // Version 6 has the names elsewhere, and refuses both.
        let request = match connection.version(klamm_protocol::ApiKey::DeleteTopics, i16::MAX)? {
            6.. => request,
            _ => DeleteTopicsRequest { topics: vec![], ..request },
        };
        let answer = connection.ask(&request, i16::MAX, self.timeout()).await?;
        let one = |told: klamm_protocol::delete_topics::DeletableTopicResult<'_>| {
            let name = told.name.as_deref().unwrap_or_default().to_owned();
            let what = || format!("can't delete topic {name}");
            let done = Error::check(told.error_code, told.error_message.as_deref(), what);
            (name, done)
        };
        let told = answer.get()?;
        Ok((told.responses.into_iter().map(one).collect(), told.throttle_time_ms))
    }

    /// Gives a topic more partitions.
    pub async fn grow_topic(&self, name: &str, count: i32) -> Result<()> {
        let topics = vec![CreatePartitionsTopic { name: name.into(), count, assignments: None }];
        let request = CreatePartitionsRequest { topics, timeout_ms: self.timeout_ms(), validate_only: false };
        let first = |told: &klamm_protocol::CreatePartitionsResponse<'_>| {
            told.results.first().map_or(ErrorCode::NONE, |topic| topic.error_code)
        };
        let answer = self.ask_controller(&request, first).await?;
        for told in answer.get()?.results {
            let what = || format!("can't give topic {name} {count} partitions");
            Error::check(told.error_code, told.error_message.as_deref(), what)?;
        }
        Ok(())
    }
}
