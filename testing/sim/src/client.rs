//! A client's connection: frames of the real codec over the simulated network. Responses come in the order of requests.

use std::{collections::VecDeque, io, time::Duration};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use klamm_env::{Connection, Net};
use klamm_protocol::{
    ApiKey, Decode as _, Decoder, ErrorCode, FetchRequest, ListOffsetsRequest, OffsetFetchRequest, Request,
    decode_response_header, encode_request_frame,
    fetch::{FetchPartition, FetchTopic},
    list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
    offset_fetch::OffsetFetchRequestTopic,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{Log, env::SimNet};

/// How long a client waits for a connection or a response.
const PATIENCE: Duration = Duration::from_millis(1500);

/// The response timeout of a client with a zone, whose writes wait for a bundle at the proxy and again at the owner.
const PROXIED_TIMEOUT: Duration = Duration::from_secs(4);

/// Precedes the zone in a client id.
pub(crate) const ZONE_TAG: &str = "klamm_zone=";

/// The key of the schema registry's private API.
const REGISTRY_KEY: i16 = 0x4b52;

/// Why a connection is unusable. Its requests may or may not have taken effect.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Lost {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("no answer in time")]
    Late,
    /// No correct broker gives it, whatever the network does.
    #[error("an answer that is none: {0}")]
    BadResponse(String),
}

/// Whether the error comes from a broker that is starting or waiting for its disk, so that the request may be retried.
pub(crate) fn passes(error: ErrorCode) -> bool {
    [
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::NOT_CONTROLLER,
        ErrorCode::REQUEST_TIMED_OUT,
        ErrorCode::KAFKA_STORAGE_ERROR,
    ]
    .contains(&error)
}

/// A connection to the broker.
pub(crate) struct Client {
    name: String,
    log: Log,
    connection: Box<dyn Connection>,
    received: BytesMut,
    next: i32,
    patience: Duration,
    in_flight: VecDeque<(i32, ApiKey, i16)>,
}

/// A response: its frame, where the body begins in it, its version.
pub(crate) struct ResponseFrame {
    frame: Bytes,
    body: usize,
    version: i16,
}

impl Client {
    pub(crate) async fn connect(name: &str, address: &str, net: &SimNet, log: &Log) -> Result<Self, Lost> {
        let mut client = Self::connect_within(PATIENCE, name, address, net, log).await?;
        if name.contains(ZONE_TAG) {
            client.patience = PROXIED_TIMEOUT;
        }
        Ok(client)
    }

    /// Connects, and waits so long for this and for each response.
    pub(crate) async fn connect_within(
        patience: Duration,
        name: &str,
        address: &str,
        net: &SimNet,
        log: &Log,
    ) -> Result<Self, Lost> {
        let connecting = tokio::time::timeout(patience, net.connect(address));
        let connection = connecting.await.map_err(|_| Lost::Late)??;
        log.note(name, format_args!("connected to {address}"));
        let (received, in_flight) = (BytesMut::new(), VecDeque::new());
        Ok(Self {
            name: name.to_owned(),
            log: log.clone(),
            connection,
            received,
            next: 0,
            patience,
            in_flight,
        })
    }

    /// Connects, however long it takes.
    pub(crate) async fn connect_some_time(name: &str, address: &str, net: &SimNet, log: &Log) -> Self {
        loop {
            match Self::connect(name, address, net, log).await {
                Ok(client) => return client,
                Err(lost) => log.note(name, format_args!("not connected: {lost}")),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(crate) async fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<(), Lost> {
        let number = self.next;
        self.next += 1;
        let frame = encode_request_frame(version, number, Some(&self.name), request)
            .map_err(|error| Lost::BadResponse(error.to_string()))?;
        let bytes: usize = frame.iter().map(Bytes::len).sum();
        self.log.note(&self.name, format_args!("asks {} v{version} #{number} {bytes} bytes", R::API));
        self.in_flight.push_back((number, R::API, version));
        let write = async {
            for piece in &frame {
                self.connection.write_all(piece).await?;
            }
            self.connection.flush().await
        };
        tokio::time::timeout(self.patience, write).await.map_err(|_| Lost::Late)??;
        Ok(())
    }

    /// The response to the oldest request that has none.
    pub(crate) async fn receive(&mut self) -> Result<ResponseFrame, Lost> {
        let (number, api, version) = self.in_flight.pop_front().expect("a request is in flight");
        let frame = tokio::time::timeout(self.patience, self.frame()).await.map_err(|_| Lost::Late)??;
        let mut decoder = Decoder::trusting(&frame);
        let header = decode_response_header(&mut decoder, api, version)
            .map_err(|error| Lost::BadResponse(error.to_string()))?;
        if header.correlation_id != number {
            return Err(Lost::BadResponse(format!("#{} came for #{number}", header.correlation_id)));
        }
        let crc = klamm_records::crc32c(&frame);
        self.log.note(&self.name, format_args!("is answered #{number} {} bytes {crc:08x}", frame.len()));
        let body = decoder.at();
        Ok(ResponseFrame { frame, body, version })
    }

    /// Sends a request, and waits for its response.
    pub(crate) async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<ResponseFrame, Lost> {
        assert!(self.in_flight.is_empty(), "one after the other");
        self.send(version, request).await?;
        self.receive().await
    }

    /// Sends a request of the schema registry's REST API by the private API, and returns the status and the body.
    pub(crate) async fn call_registry(
        &mut self,
        method: &str,
        target: &str,
        body: &str,
    ) -> Result<(u16, Bytes), Lost> {
        assert!(self.in_flight.is_empty(), "one after the other");
        let number = self.next;
        self.next += 1;
        let mut call = Vec::<u8>::new();
        call.put_i16(REGISTRY_KEY);
        call.put_i16(0); // version
        call.put_i32(number);
        call.put_i16(self.name.len() as i16);
        call.put_slice(self.name.as_bytes());
        for text in [method, target] {
            call.put_u32(text.len() as u32);
            call.put_slice(text.as_bytes());
        }
        call.put_slice(body.as_bytes());
        self.log.note(&self.name, format_args!("asks {method} {target} #{number}"));
        let patience = self.patience;
        let exchange = async {
            self.connection.write_all(&[&(call.len() as u32).to_be_bytes()[..], &call].concat()).await?;
            self.connection.flush().await?;
            self.frame().await
        };
        let mut frame = tokio::time::timeout(patience, exchange).await.map_err(|_| Lost::Late)??;
        let status = match (frame.try_get_i32(), frame.try_get_u16()) {
            (Ok(responded), Ok(status)) if responded == number => status,
            _ => return Err(Lost::BadResponse(format!("the registry's response is not that to #{number}"))),
        };
        self.log.note(
            &self.name,
            format_args!("is answered #{number} {status} {:.200}", String::from_utf8_lossy(&frame)),
        );
        Ok((status, frame))
    }

    /// Fetches a limited number of bytes of a partition from an offset on, without waiting for more.
    pub(crate) async fn fetch(
        &mut self,
        topic: &str,
        index: i32,
        offset: i64,
        bytes: i32,
        isolation_level: i8,
    ) -> Result<ResponseFrame, Lost> {
        let partition = FetchPartition {
            partition: index,
            current_leader_epoch: -1,
            fetch_offset: offset,
            partition_max_bytes: bytes,
            ..Default::default()
        };
        let topic = FetchTopic { topic: topic.into(), partitions: vec![partition], ..Default::default() };
        let request = FetchRequest {
            replica_id: -1,
            max_bytes: 1_000_000,
            isolation_level,
            session_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        self.call(11, &request).await
    }

    /// Where a partition's log starts.
    pub(crate) async fn log_start(
        &mut self,
        topic: &str,
        index: i32,
    ) -> Result<Result<i64, ErrorCode>, Lost> {
        self.log_offset(topic, index, -2).await
    }

    /// Where a partition's log ends.
    pub(crate) async fn log_end(&mut self, topic: &str, index: i32) -> Result<Result<i64, ErrorCode>, Lost> {
        self.log_offset(topic, index, -1).await
    }

    async fn log_offset(
        &mut self,
        topic: &str,
        index: i32,
        timestamp: i64,
    ) -> Result<Result<i64, ErrorCode>, Lost> {
        let partition = ListOffsetsPartition { partition_index: index, current_leader_epoch: -1, timestamp };
        let topics = vec![ListOffsetsTopic { name: topic.to_owned().into(), partitions: vec![partition] }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let reply = self.call(7, &request).await?;
        let response = reply.decode::<ListOffsetsRequest<'_>>()?;
        let result = response.topics.first().and_then(|topic| topic.partitions.first());
        let result = result.ok_or_else(|| Lost::BadResponse("not one partition".to_owned()))?;
        Ok(if result.error_code.is_err() { Err(result.error_code) } else { Ok(result.offset) })
    }

    /// Returns a group's committed offsets for partitions of a topic, in their order.
    pub(crate) async fn committed(
        &mut self,
        group: &str,
        topic: &str,
        indexes: &[i32],
    ) -> Result<Result<Vec<Option<i64>>, ErrorCode>, Lost> {
        let topics =
            vec![OffsetFetchRequestTopic { name: topic.into(), partition_indexes: indexes.to_vec() }];
        let request = OffsetFetchRequest {
            group_id: group.into(),
            topics: Some(topics),
            require_stable: true,
            ..Default::default()
        };
        let reply = self.call(7, &request).await?;
        let response = reply.decode::<OffsetFetchRequest<'_>>()?;
        if response.error_code.is_err() {
            return Ok(Err(response.error_code));
        }
        let result = response.topics.first().map(|topic| &topic.partitions[..]).unwrap_or_default();
        let mut offsets = Vec::new();
        for index in indexes {
            let result = result.iter().find(|result| result.partition_index == *index);
            let result =
                result.ok_or_else(|| Lost::BadResponse(format!("no offset of partition {index}")))?;
            if result.error_code.is_err() {
                return Ok(Err(result.error_code));
            }
            offsets.push(Some(result.committed_offset).filter(|offset| *offset >= 0));
        }
        Ok(Ok(offsets))
    }

    async fn frame(&mut self) -> io::Result<Bytes> {
        loop {
            if let Some(length) = self.received.first_chunk::<4>() {
                let length = u32::from_be_bytes(*length) as usize;
                if self.received.len() >= 4 + length {
                    self.received.advance(4);
                    return Ok(self.received.split_to(length).freeze());
                }
            }
            if self.connection.read_buf(&mut self.received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

impl ResponseFrame {
    /// The frame, which what is decoded borrows from.
    pub(crate) fn frame(&self) -> &Bytes {
        &self.frame
    }

    /// The body of a response to `R`.
    pub(crate) fn decode<R: Request>(&self) -> Result<R::Response<'_>, Lost> {
        let mut decoder = Decoder::trusting(&self.frame);
        let header = decode_response_header(&mut decoder, R::API, self.version);
        header.map_err(|error| Lost::BadResponse(error.to_string()))?;
        debug_assert_eq!(decoder.at(), self.body, "the header is as long as before");
        R::Response::decode_all(decoder, self.version).map_err(|error| Lost::BadResponse(error.to_string()))
    }
}
