//! The times at which a node's certificates begin and end.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::UNIX_EPOCH;

use nbos_protocol::health::Validity;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use yasna::models::TaggedDerValue;

use crate::config::ClusterConfig;

/// The certificates of the configuration by their use. A file that this node does not have is left out.
pub(super) fn read(config: &ClusterConfig) -> BTreeMap<String, Validity> {
    let (gateway, mesh) = (config.gateway.tls.as_ref(), config.mesh.tls.as_ref());
    let chains = [
        ("gateway", gateway.map(|tls| &tls.cert)),
        ("mesh", mesh.map(|tls| &tls.cert)),
    ];
    // A chain ends with its first certificate that ends. A file of authorities has the old one beside the new one during a change.
    let chains = chains.map(|(name, file)| Some((name, all_in(file?).into_iter().min_by_key(|it| it.until)?)));
    let authority = mesh.and_then(|tls| Some(("mesh-ca", all_in(&tls.ca).into_iter().max_by_key(|it| it.until)?)));
    let found = chains.into_iter().chain([authority]).flatten();
    found.map(|(name, validity)| (name.to_owned(), validity)).collect()
}

fn all_in(file: &Path) -> Vec<Validity> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let certificates = CertificateDer::pem_slice_iter(text.trim_start_matches('\u{feff}').as_bytes());
    certificates.filter_map(|der| validity(&der.ok()?)).collect()
}

/// RFC 5280, section 4.1: the validity is the third sequence in the signed part, after the algorithm and the issuer.
fn validity(certificate: &[u8]) -> Option<Validity> {
    let items = |sequence: &TaggedDerValue| {
        let der = yasna::construct_der(|writer| writer.write_tagged_der(sequence));
        yasna::parse_der(&der, |reader| reader.collect_sequence_of(|item| item.read_tagged_der())).ok()
    };
    let whole = yasna::parse_der(certificate, |reader| reader.read_tagged_der()).ok()?;
    let signed = items(items(&whole)?.first()?)?;
    let mut sequences = signed.iter().filter(|item| item.tag() == yasna::tags::TAG_SEQUENCE);
    let [from, until] = &items(sequences.nth(2)?)?[..] else {
        return None;
    };
    Some(Validity {
        from: seconds(from.value())?,
        until: seconds(until.value())?,
    })
}

/// Reads `YYMMDDHHMMSSZ` and `YYYYMMDDHHMMSSZ`. A time before 1970 counts as 1970.
fn seconds(time: &[u8]) -> Option<u64> {
    let time = str::from_utf8(time).ok().filter(|time| time.is_ascii())?;
    let time = match time.len() {
        13 if time < "50" => format!("20{time}"),
        13 => format!("19{time}"),
        15 => time.to_owned(),
        _ => return None,
    };
    if time.as_str() < "1970" {
        return Some(0);
    }
    let [month, day, hour, minute, second] = [4, 6, 8, 10, 12].map(|at| &time[at..at + 2]);
    let time = humantime::parse_rfc3339(&format!("{}-{month}-{day}T{hour}:{minute}:{second}Z", &time[..4]));
    Some(time.ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_a_time_are_read() {
        for (text, unix) in [
            ("700102000001Z", Some(86_401)),
            ("491231235959Z", Some(2_524_607_999)),
            ("20500101000000Z", Some(2_524_608_000)),
            ("500101000000Z", Some(0)),
            ("261301000000Z", None),
            ("", None),
        ] {
            assert_eq!(seconds(text.as_bytes()), unix, "{text}");
        }
        assert_eq!(validity(b"no certificate"), None);
    }
}
