//! The public items of the client crate that the release of `metadata.version` 10 has in addition to
//! those of earlier releases, each used once with the types that it had. This file is only compiled:
//! if that fails, users' programs fail to compile too.

use std::sync::Arc;

use tidelog_client::*;

/// A value of any type.
fn any<T>() -> T {
    unreachable!("this file is only compiled")
}

struct Filter;

impl RecordFilter for Filter {
    fn keeps(&self, head: &RecordHead<'_>) -> bool {
        let _: (i64, i64, usize) = (head.offset, head.timestamp_ms, head.bytes);
        let _: Option<&[u8]> = head.key;
        let _: Vec<(&[u8], Option<&[u8]>)> = head.headers().collect();
        head.is_aborted
    }
}

async fn admin(admin: Admin) -> Result<()> {
    let resources: &[ConfigResource] = &[];
    let _: Vec<Vec<ConfigEntry>> = admin.describe_many_configs(resources).await?;
    let filter: Option<Arc<dyn RecordFilter>> = Some(Arc::new(Filter));
    let _: Vec<(i32, Result<RecordPage>)> = admin
        .read_filtered("", &[(0_i32, 0_i64)], 0_usize, filter)
        .await?;
    let value: TransactionalBatch = any();
    let _: i64 = value.producer_id;
    let _: std::ops::Range<i64> = value.offsets;
    let _: Option<bool> = value.is_committed;
    Ok(())
}

async fn registry(registry: schemas::Registry) -> std::result::Result<(), schemas::Error> {
    let _: Option<i32> = registry.max_id(0_i32).await?;
    Ok(())
}
