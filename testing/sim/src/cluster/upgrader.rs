//! Somebody who restarts brokers, so that they get another release, and tries to raise the format level at any moment.

use std::time::Duration;

use klamm_model::FormatLevel;
use klamm_protocol::{ErrorCode, UpdateFeaturesRequest, update_features::FeatureUpdateKey};

use crate::{
    client::{Client, Lost},
    guide::Guide,
    host::Control,
    releases::Releases,
};

pub(super) struct Upgrader {
    pub(super) guide: Guide,
    pub(super) releases: Releases,
    /// The brokers' hosts, by their names.
    pub(super) hosts: Vec<(String, Control)>,
    pub(super) until_ms: u64,
}

impl Upgrader {
    /// Goes on until the time is over.
    pub(super) async fn run(mut self) {
        loop {
            tokio::time::sleep(Duration::from_millis(self.guide.rng.within(100..2000))).await;
            if self.guide.log.millis() >= self.until_ms {
                return;
            }
            if self.guide.rng.one_in(2) {
                self.restart();
            } else if !self.releases.is_raised() {
                self.try_to_raise().await;
            }
        }
    }

    /// Mostly a broker with the old release.
    fn restart(&mut self) {
        let mut hosts: Vec<_> = self.hosts.iter().collect();
        if !self.guide.rng.one_in(4) {
            hosts.retain(|(name, _)| self.releases.is_old(name));
        }
        if !hosts.is_empty() {
            let (name, control) = *self.guide.rng.pick(&hosts);
            self.guide.log.note(&self.guide.name, format_args!("{name} is to stop"));
            self.guide.log.count("stop in good order", 1);
            control.stop();
        }
    }

    async fn try_to_raise(&mut self) {
        let is_dry_run = self.guide.rng.one_in(4);
        let mut client = self.guide.any().await;
        // A dry run is not counted: if it raised the level, that would be a raise without a request.
        if is_dry_run {
            let _ = raise(&mut client, true).await;
            return;
        }
        self.releases.raise_requested();
        match raise(&mut client, false).await {
            Ok(ErrorCode::NONE) => {
                self.releases.raise_decided(true);
                self.guide.log.count("work: raises of the format level", 1);
            }
            Ok(ErrorCode::INVALID_UPDATE_VERSION) => {
                self.releases.raise_decided(false);
                self.guide.log.count("work: raises that an old broker blocked", 1);
            }
            Err(Lost::BadResponse(why)) => self.guide.log.fault(format!("{}: {why}", self.guide.name)),
            // It may have taken effect.
            Ok(_) | Err(_) => {}
        }
    }
}

async fn raise(client: &mut Client, validate_only: bool) -> Result<ErrorCode, Lost> {
    let update = FeatureUpdateKey {
        feature: FormatLevel::FEATURE.into(),
        max_version_level: FormatLevel::NEWEST.0,
        ..Default::default()
    };
    let request =
        UpdateFeaturesRequest { feature_updates: vec![update], validate_only, ..Default::default() };
    let reply = client.call(2, &request).await?;
    let response = reply.decode::<UpdateFeaturesRequest<'_>>()?;
    Ok(response.error_code)
}
