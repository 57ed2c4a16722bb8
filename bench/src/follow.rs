//! A steady load that readers follow: how long an answer takes, and how long a record takes until a reader has it.

use std::{
    io,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use klamm_protocol::FetchRequest;

use crate::{
    batch,
    client::Client,
    outcome::{Outcome, Quantiles},
    raw::next_offset,
    request,
};

const FETCH_BYTES: i32 = 8 << 20;

/// The settings of the load. Each writer has a connection and a partition of its own.
#[derive(Debug, Clone)]
pub struct Load {
    /// HOST:PORT of the broker.
    pub address: String,
    /// A topic that is empty, with a partition for each writer.
    pub topic: String,
    /// How many write.
    pub writers: usize,
    /// How many of their partitions are followed.
    pub readers: usize,
    /// The size of a batch, about.
    pub batch_bytes: usize,
    /// The size of a record's value.
    pub record_bytes: usize,
    /// Between two batches of a writer; more if the answer takes longer.
    pub interval: Duration,
    /// How long to go on.
    pub seconds: f64,
}

/// When each batch of a partition was sent.
type Sent = Mutex<Vec<Instant>>;

impl Load {
    /// Writes and follows until the time is over.
    pub fn run(&self) -> io::Result<Outcome> {
        let records = batch::records_in(self.batch_bytes, self.record_bytes);
        let batch = batch::of_records(records, self.record_bytes);
        let sent: Vec<Sent> = (0..self.writers).map(|_| Sent::default()).collect();
        let (began, time) = (Instant::now(), Duration::from_secs_f64(self.seconds));
        let (answers, arrivals) = std::thread::scope(|scope| {
            let write = |at| self.write(at, &batch, &sent[at], began);
            let read = |at| self.read(at, records as i64, &sent[at], began + time);
            let writers: Vec<_> = (0..self.writers).map(|at| scope.spawn(move || write(at))).collect();
            let readers: Vec<_> = (0..self.readers).map(|at| scope.spawn(move || read(at))).collect();
            let all = |threads: Vec<std::thread::ScopedJoinHandle<'_, io::Result<Vec<u32>>>>| {
                let each = threads.into_iter().map(|thread| thread.join().expect("no panic"));
                each.collect::<io::Result<Vec<_>>>().map(|all| all.concat())
            };
            io::Result::Ok((all(writers)?, all(readers)?))
        })?;
        let requests = answers.len() as u64;
        Ok(Outcome {
            requests,
            records: requests * records as u64,
            bytes: requests * (records * self.record_bytes) as u64,
            seconds: began.elapsed().as_secs_f64(),
            answer_us: Quantiles::of(answers),
            end_to_end_us: Quantiles::of(arrivals),
            ..Default::default()
        })
    }

    fn write(&self, at: usize, batch: &Bytes, sent: &Sent, began: Instant) -> io::Result<Vec<u32>> {
        let mut client = Client::connect(&self.address)?;
        let frame = request::produce(&self.topic, &[at as i32], batch, -1);
        let until = began + Duration::from_secs_f64(self.seconds);
        let (mut due, mut times) = (began + self.interval * at as u32 / self.writers as u32, Vec::new());
        while due < until && Instant::now() < until {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            due += self.interval;
            let now = Instant::now();
            sent.lock().unwrap_or_else(PoisonError::into_inner).push(now);
            client.send(&frame)?;
            client.produced()?;
            times.push(now.elapsed().as_micros() as u32);
        }
        Ok(times)
    }

    fn read(&self, at: usize, records: i64, sent: &Sent, until: Instant) -> io::Result<Vec<u32>> {
        let mut client = Client::connect(&self.address)?;
        let (mut offset, mut times) = (0, Vec::new());
        while Instant::now() < until {
            client.send(&request::fetch(&self.topic, &[(at as i32, offset)], FETCH_BYTES, 1))?;
            let (next, _) = client.answer::<FetchRequest<'_>, _>(request::FETCH_VERSION, next_offset)?;
            let next = next.unwrap_or(offset);
            let sent = sent.lock().unwrap_or_else(PoisonError::into_inner);
            let arrived = &sent[(offset / records) as usize..(next / records) as usize];
            times.extend(arrived.iter().map(|sent| sent.elapsed().as_micros() as u32));
            offset = next;
        }
        Ok(times)
    }
}
