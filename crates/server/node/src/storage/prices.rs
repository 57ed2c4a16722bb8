//! A table of object store prices. Prices change, so each row records its source and date.

use klamm_store::Request;

use super::cost::Counts;

/// A price list, in US dollars without tax and discounts. Deletions are free everywhere.
#[derive(Debug, Clone, Copy)]
pub struct Prices {
    /// The store, its storage class and its region.
    pub store: &'static str,
    /// The URL of the price list.
    pub source: &'static str,
    /// The date on which the prices were read.
    pub date: &'static str,
    /// The price of a million requests that write, copy or list.
    pub writes: f64,
    /// The price of a million read requests.
    pub reads: f64,
    /// The price of storing one GiB for a month.
    pub month: f64,
}

/// The price lists of the supported cloud object stores.
pub const PRICES: [Prices; 3] = [
    Prices {
        store: "S3 Standard, us-east-1",
        source: "https://aws.amazon.com/s3/pricing/",
        date: "2026-11-21",
        writes: 5.0,
        reads: 0.4,
        month: 0.023,
    },
    Prices {
        store: "Google Standard, us-central1",
        source: "https://cloud.google.com/storage/pricing",
        date: "2026-09-20",
        writes: 5.0,
        reads: 0.4,
        month: 0.020,
    },
    Prices {
        store: "Azure Hot LRS, West Europe",
        source: "https://azure.microsoft.com/pricing/details/storage/blobs/",
        date: "2026-11-06",
        writes: 5.4,
        reads: 0.43,
        month: 0.0196,
    },
];

impl Prices {
    /// Returns the cost of these requests, in US dollars.
    pub fn of(&self, counts: &Counts) -> f64 {
        let price = |request| match request {
            Request::Put | Request::Copy | Request::List => self.writes,
            Request::Get => self.reads,
            Request::Delete => 0.0,
        };
        let each = Request::ALL.iter().zip(counts);
        each.map(|(request, count)| count.requests as f64 * price(*request) / 1e6).sum()
    }
}

#[cfg(test)]
mod tests {
    use klamm_store::Count;

    use super::*;

    #[test]
    fn requests_have_their_prices() {
        let counts = [1000, 10_000, 100, 1_000_000, 0].map(|requests| Count { requests, bytes: 7 });
        assert_eq!(format!("{:.4}", PRICES[0].of(&counts)), "0.0095");
    }
}
