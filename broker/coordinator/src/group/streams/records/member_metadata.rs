//! StreamsGroupMemberMetadataValue.

use super::{pairs, read_pairs};
use crate::group::streams::member::{Endpoint, MemberMetadata};
use crate::{Malformed, Reader, Writer};

pub fn encode(w: &mut Writer, v: &MemberMetadata) {
    w.nullable_string(true, v.instance_id.as_deref())
        .nullable_string(true, v.rack_id.as_deref())
        .string(true, &v.client_id)
        .string(true, &v.client_host)
        .i32(v.rebalance_timeout_ms)
        .i32(v.topology_epoch)
        .string(true, &v.process_id);
    // A nullable struct begins with a presence marker.
    match &v.endpoint {
        None => w.i8(-1),
        Some(endpoint) => w
            .i8(1)
            .string(true, &endpoint.host)
            .raw(&endpoint.port.to_be_bytes())
            .no_tags(),
    };
    pairs(w, &v.client_tags);
    w.no_tags();
}

pub fn decode(r: &mut Reader<'_>) -> Result<MemberMetadata, Malformed> {
    Ok(MemberMetadata {
        instance_id: r.nullable_string(true)?,
        rack_id: r.nullable_string(true)?,
        client_id: r.string(true)?,
        client_host: r.string(true)?,
        rebalance_timeout_ms: r.i32()?,
        topology_epoch: r.i32()?,
        process_id: r.string(true)?,
        endpoint: match r.i8()? {
            1 => Some(endpoint(r)?),
            _ => None,
        },
        client_tags: read_pairs(r)?,
    })
}

fn endpoint(r: &mut Reader<'_>) -> Result<Endpoint, Malformed> {
    let endpoint = Endpoint {
        host: r.string(true)?,
        port: r.i16()?.cast_unsigned(),
    };
    r.skip_tagged()?;
    Ok(endpoint)
}
