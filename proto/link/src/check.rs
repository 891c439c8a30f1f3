//! The results of comparing what two clusters report about themselves.

/// Something that the source and the cluster of the link report differently.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Difference {
    /// A word for the kind of resource, such as `topic` or `offset`.
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(string, tag = "2")]
    pub name: String,
    /// `None` if the source does not have the resource.
    #[prost(string, optional, tag = "3")]
    pub source: Option<String>,
    #[prost(string, optional, tag = "4")]
    pub local: Option<String>,
}

impl Difference {
    /// The kind whose values are offsets in a partition.
    pub const OFFSET: &str = "offset";
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [source, local] =
            [&self.source, &self.local].map(|it| it.as_deref().unwrap_or("absent"));
        write!(
            f,
            "{} {}: {source} in the source, and {local} here",
            self.kind, self.name
        )
    }
}

/// The outcome of `tidelog link check`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CheckResult {
    /// In milliseconds since the Unix epoch.
    #[prost(int64, tag = "1")]
    pub checked_ms: i64,
    /// The number of resources that were missing or different.
    #[prost(uint64, tag = "2")]
    pub problem_count: u64,
    /// Describes the first [`CheckResult::PROBLEMS_MAX`] of them.
    #[prost(string, repeated, tag = "3")]
    pub problems: Vec<String>,
    #[prost(bool, tag = "4")]
    pub has_compared_records: bool,
}

impl CheckResult {
    pub const PROBLEMS_MAX: usize = 20;

    /// The verdict, as commands and the console show it.
    pub fn summary(&self) -> String {
        match (self.problem_count, self.has_compared_records) {
            (0, true) => "complete".to_owned(),
            (0, false) => "complete, records not compared".to_owned(),
            (count, _) => format!("incomplete, {count} missing or different"),
        }
    }
}
