//! The times at which a node's certificates begin and end.

use std::collections::BTreeMap;
use std::path::Path;

use nbos_protocol::health::Validity;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use x509_cert::Certificate;
use x509_cert::der::{AnyRef, Decode, Encode};
use x509_cert::time::Time;

use crate::config::Config;

/// The certificates of the configuration by their use. A file that this node does not have is left out.
pub(super) fn read(config: &Config) -> BTreeMap<String, Validity> {
    let (gateway, mesh) = (config.gateway.options.tls.as_ref(), config.mesh.options.tls.as_ref());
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

fn validity(der: &[u8]) -> Option<Validity> {
    let Ok(certificate) = Certificate::from_der(der) else {
        return irregular_validity(der);
    };
    let validity = certificate.tbs_certificate().validity();
    let [from, until] = [validity.not_before, validity.not_after].map(seconds);
    Some(Validity { from, until })
}

/// The library refuses some certificates that clients take, such as one that begins before 1970. Their end must be watched too.
fn irregular_validity(der: &[u8]) -> Option<Validity> {
    let time = |any: AnyRef<'_>| Time::from_der(&any.to_der().ok()?).ok().map(seconds);
    let signed: Vec<AnyRef<'_>> = Vec::<AnyRef<'_>>::from_der(der).ok()?.first()?.decode_as().ok()?;
    signed.iter().find_map(|field| {
        let items: Vec<AnyRef<'_>> = field.decode_as().ok()?;
        let [from, until] = <[_; 2]>::try_from(items).ok()?.map(time);
        Some(Validity {
            from: from.unwrap_or(0),
            until: until?,
        })
    })
}

fn seconds(time: Time) -> u64 {
    time.to_unix_duration().as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_a_time_are_read() {
        let all = CertificateDer::pem_slice_iter(include_bytes!("certificates_tests.pem"));
        let read = Vec::from_iter(all.map(|der| validity(&der.unwrap()).map(|it| (it.from, it.until))));
        assert_eq!(read, [Some((86_401, 2_524_608_000)), Some((0, 2_524_607_999)), None]);
        assert_eq!(validity(b"no certificate"), None);
    }
}
