//! Starts the clients of a run.

use std::{cell::Cell, rc::Rc, time::Duration};

use futures_util::{future::join_all, join};
use klamm_checker::Part;

use super::{
    admin,
    auditor::Auditor,
    committer::Committer,
    factors::FactorChanger,
    forker::Forker,
    keeper::{Keeper, KeptReader, Table},
    onlooker::Onlooker,
    operator::SharedHistory,
    reader::Reader,
    reassigner::Reassigner,
    single::{self, SingleClient},
    topic_churn::TopicChurn,
    transactor::{self, Transactor},
    writer::{IN_FLIGHT_MAX, Writer},
    zones,
};
use crate::{
    GroupProtocol, Log, Rng,
    env::SimNet,
    guide::Guide,
    member::{Kind, Member, Place, Way},
    model::{Life, Phase, Shared},
    registry, share_group,
};

/// The rack of a broker. In one of four runs each broker has its own, and readers fetch from followers.
pub(super) fn rack(seed: u64, broker: usize) -> String {
    if Rng::new(seed, "racks").one_in(4) { format!("rack{broker}") } else { String::new() }
}

/// The clients of a run. Each kind is on a host of its own.
pub(super) struct Clients {
    pub(super) seed: u64,
    pub(super) brokers: usize,
    pub(super) has_zones: bool,
    pub(super) until_ms: u64,
    pub(super) model: Shared,
    pub(super) log: Log,
}

impl Clients {
    pub(super) fn guide(&self, name: String) -> Guide {
        let (log, rng) = (self.log.clone(), Rng::new(self.seed, &name));
        let net = SimNet::new(Rng::new(self.seed, &format!("{name}'s net")), log.clone());
        let name = if self.has_zones { zones::client_id(self.seed, name) } else { name };
        Guide { name, brokers: self.brokers, net, log, rng, found: None, streak: 0 }
    }

    /// Starts them; gives their hosts.
    pub(super) fn start(&self, rng: &mut Rng, sim: &mut turmoil::Sim<'_>) -> Vec<String> {
        for number in 0..rng.within(1..4) {
            let partitions = rng.within(1..5) as u32;
            self.model.borrow_mut().add_topic(format!("t{number}"), partitions, Vec::new());
        }
        let topics: Vec<(usize, String, Vec<Part>)> = {
            let topics = &self.model.borrow().topics;
            topics
                .iter()
                .enumerate()
                .map(|(at, topic)| (at, topic.name.clone(), topic.parts.clone()))
                .collect()
        };
        let (mut writers, mut readers, mut committers) = (Vec::new(), Vec::new(), Vec::new());
        let begun = Rc::<Cell<usize>>::default();
        for (_, topic, parts) in &topics {
            for (index, part) in (0..).zip(parts) {
                let (part, model) = (*part, self.model.clone());
                let (guide, name) = (self.guide(format!("writer{}", part.0)), topic.clone());
                let (until_ms, in_flight_max, begun) = (self.until_ms, IN_FLIGHT_MAX, Rc::clone(&begun));
                writers.push(Writer {
                    guide,
                    model,
                    part,
                    topic: name,
                    index,
                    until_ms,
                    in_flight_max,
                    begun,
                });
                let (guide, model) = (self.guide(format!("reader{}", part.0)), self.model.clone());
                let rack = rack(self.seed, part.0 as usize % self.brokers);
                readers.push(Reader {
                    guide,
                    model,
                    part,
                    topic: topic.clone(),
                    index,
                    is_late: false,
                    rack,
                });
            }
        }
        for number in 0..rng.within(1..4) {
            let (_, topic, parts) = &topics[0];
            let (guide, model) = (self.guide(format!("committer{number}")), self.model.clone());
            let (group, topic, parts) = (format!("g{number}"), topic.clone(), parts.clone());
            committers.push(Committer { guide, model, group, topic, parts });
        }

        let onlooker = Onlooker {
            guide: self.guide("onlooker".to_owned()),
            model: self.model.clone(),
            groups: committers.iter().map(|committer: &Committer| committer.group.clone()).collect(),
            topic: topics[0].1.clone(),
            parts: topics[0].2.clone(),
        };

        let topic_churn: Vec<_> = (0..rng.within(0..3))
            .map(|number| {
                let (guide, name) = (self.guide(format!("fleeting{number}")), format!("f{number}"));
                let (model, until_ms) = (self.model.clone(), self.until_ms);
                TopicChurn { guide, model, name, until_ms, begun: (Rc::clone(&begun), writers.len()) }
            })
            .collect();
        let forker = rng.one_in(2).then(|| Forker {
            guide: self.guide("forker".to_owned()),
            model: self.model.clone(),
            topic: topics[0].1.clone(),
            parts: topics[0].2.clone(),
            until_ms: self.until_ms,
        });
        let reassigner = rng.one_in(2).then(|| Reassigner {
            guide: self.guide("reassigner".to_owned()),
            model: self.model.clone(),
            topics: topics.iter().map(|(_, name, parts)| (name.clone(), parts.len())).collect(),
            until_ms: self.until_ms,
        });
        let members = self.members(rng);
        let (workers, partitions) = (rng.within(0..4) as u32, rng.within(1..5) as i32);
        let parts = self.model.borrow_mut().new_parts(partitions as u32);
        let transactors: Vec<_> = (0..workers)
            .map(|worker| Transactor {
                guide: self.guide(format!("transactor{worker}")),
                model: self.model.clone(),
                worker,
                parts: parts.clone(),
                until_ms: self.until_ms,
                is_new: rng.one_in(2),
            })
            .collect();
        let table = Table::default();
        let keeper = rng.one_in(2).then(|| Keeper {
            guide: self.guide("keeper".to_owned()),
            until_ms: self.until_ms,
            table: Rc::clone(&table),
        });
        let kept_reader = keeper.is_some().then(|| KeptReader {
            guide: self.guide("kept reader".to_owned()),
            model: self.model.clone(),
            table,
        });
        let auditor = (workers > 0).then(|| Auditor {
            guide: self.guide("auditor".to_owned()),
            model: self.model.clone(),
            parts,
            workers,
            is_alone: self.brokers == 1,
        });

        let (mut guide, model) = (self.guide("admin".to_owned()), self.model.clone());
        sim.client("producers", async move {
            for (topic, ..) in topics {
                admin::create(&mut guide, &model, topic).await;
            }
            let reassigner = async {
                if let Some(reassigner) = reassigner {
                    reassigner.run().await;
                }
            };
            let forker = async {
                if let Some(forker) = forker {
                    forker.run().await;
                }
            };
            let transacting = async {
                if !transactors.is_empty() {
                    transactor::create(&mut guide, partitions).await;
                    join_all(transactors.into_iter().map(Transactor::run)).await;
                }
            };
            let keeping = async {
                if let Some(keeper) = keeper {
                    keeper.run().await;
                }
            };
            let topic_churn = join_all(topic_churn.into_iter().map(TopicChurn::run));
            let writing = join_all(writers.into_iter().map(Writer::run));
            join!(writing, topic_churn, reassigner, forker, transacting, keeping);
            model.borrow_mut().phase = Phase::Produced;
            Ok(())
        });
        let model = self.model.clone();
        sim.client("readers", async move {
            created(&model).await;
            join_all(readers.into_iter().map(Reader::run)).await;
            Ok(())
        });
        let model = self.model.clone();
        sim.client("committers", async move {
            created(&model).await;
            let audit = async {
                if let Some(auditor) = auditor {
                    auditor.run().await;
                }
            };
            let kept = async {
                if let Some(reader) = kept_reader {
                    reader.run().await;
                }
            };
            join!(join_all(committers.into_iter().map(Committer::run)), onlooker.run(), audit, kept);
            Ok(())
        });
        let model = self.model.clone();
        sim.client("members", async move {
            created(&model).await;
            join_all(members.into_iter().map(Member::run)).await;
            Ok(())
        });
        ["producers", "readers", "committers", "members"].map(str::to_owned).to_vec()
    }
}

impl Clients {
    /// Starts the usual clients on topics whose factors change, and those of a topic that keeps factor 1; gives their hosts.
    pub(super) fn start_with_factors(
        &self,
        rng: &mut Rng,
        sim: &mut turmoil::Sim<'_>,
        history: &SharedHistory,
        loses_disks: bool,
    ) -> Vec<String> {
        let mut hosts = self.start(rng, sim);
        // The checker allows the usual topics no loss.
        let factors: &'static [i16] = if loses_disks { &[5, 3] } else { &[1, 5, 3] };
        let mut topics = Vec::new();
        for (topic, factor) in self.model.borrow_mut().topics.iter_mut().zip(factors.iter().cycle()) {
            topic.factor = (*factor).min(self.brokers as i16);
            topics.push((topic.name.clone(), topic.factor));
        }
        let changer = FactorChanger {
            guide: self.guide("factor changer".to_owned()),
            model: self.model.clone(),
            history: Rc::clone(history),
            topics,
            factors,
            until_ms: self.until_ms,
        };

        let (topic, parts) = {
            let mut model = self.model.borrow_mut();
            let topic = model.add_topic(single::TOPIC.to_owned(), self.brokers as u32, Vec::new());
            model.topics[topic].factor = 1;
            (topic, model.topics[topic].parts.clone())
        };
        let mut singles = Vec::new();
        for (index, part) in (0..).zip(parts) {
            let (guide, model) = (self.guide(format!("single{index}")), self.model.clone());
            singles.push(SingleClient { guide, model, history: Rc::clone(history), part, index });
        }

        let (mut guide, model) = (self.guide("single's admin".to_owned()), self.model.clone());
        sim.client("factors", async move {
            admin::create(&mut guide, &model, topic).await;
            join!(changer.run(), join_all(singles.into_iter().map(SingleClient::run)));
            Ok(())
        });
        hosts.push("factors".to_owned());
        hosts
    }

    /// Starts a consumer group or a streams group on topics without records; gives its host.
    pub(super) fn start_group(
        &self,
        protocol: GroupProtocol,
        rng: &mut Rng,
        sim: &mut turmoil::Sim<'_>,
    ) -> Vec<String> {
        let topics = rng.within(1..4) as usize;
        for number in 0..topics {
            let partitions = rng.within(1..9) as u32;
            self.model.borrow_mut().add_topic(format!("t{number}"), partitions, Vec::new());
        }
        let (mut guide, model) = (self.guide("consumers".to_owned()), self.model.clone());
        let (log, until_ms) = (self.log.clone(), self.until_ms);
        sim.client("consumers", async move {
            for topic in 0..topics {
                admin::create(&mut guide, &model, topic).await;
            }
            join!(protocol.run(guide, model.clone()), end_producing(&model, &log, until_ms));
            Ok(())
        });
        vec!["consumers".to_owned()]
    }

    /// Starts a queue and its share group; gives their host.
    pub(super) fn start_share_group(&self, sim: &mut turmoil::Sim<'_>) -> Vec<String> {
        let (guide, model) = (self.guide("workers".to_owned()), self.model.clone());
        let (log, until_ms) = (self.log.clone(), self.until_ms);
        sim.client("workers", async move {
            join!(share_group::run(guide, model.clone()), end_producing(&model, &log, until_ms));
            Ok(())
        });
        vec!["workers".to_owned()]
    }

    /// Starts the clients of the schema registry; gives their host.
    pub(super) fn start_registry(&self, sim: &mut turmoil::Sim<'_>) -> Vec<String> {
        let (guide, model) = (self.guide("registrars".to_owned()), self.model.clone());
        let (log, until_ms) = (self.log.clone(), self.until_ms);
        sim.client("registrars", async move {
            join!(registry::run(guide, model.clone()), end_producing(&model, &log, until_ms));
            Ok(())
        });
        vec!["registrars".to_owned()]
    }

    /// The members of two groups, which read the first topic.
    fn members(&self, rng: &mut Rng) -> Vec<Member> {
        let kinds = [(); 2].map(|()| *rng.pick(&[Kind::Eager, Kind::Cooperative]));
        let count = rng.within(0..6) as u32;
        let member = |at: u32| {
            let (name, group) = (format!("member{at}"), (at % 2) as usize);
            let guide = self.guide(name.clone());
            let net = SimNet::new(Rng::new(self.seed, &format!("{name}'s other net")), self.log.clone());
            let place = Place {
                name: name.clone(),
                way: Way::Among(Box::new(guide)),
                group: format!("m{group}"),
                is_static: rng.one_in(3),
                consumer: 10 + at,
                kind: kinds[group],
            };
            let rng = Rng::new(self.seed, &format!("{name}'s moods"));
            Member::new(place, self.model.clone(), net, self.log.clone(), rng)
        };
        (0..count).map(member).collect()
    }
}

/// Requests the last restart once that time has passed.
async fn end_producing(model: &Shared, log: &Log, until_ms: u64) {
    while log.millis() <= until_ms {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    model.borrow_mut().phase = Phase::Produced;
}

/// Waits until all topics are there.
async fn created(model: &Shared) {
    while model.borrow().topics.iter().any(|topic| topic.life != Life::Live) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
