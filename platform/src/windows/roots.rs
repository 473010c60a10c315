//! The machine's store of root certificates.

#![expect(unsafe_code, reason = "no crate limits the purposes of a certificate")]

use std::io;
use std::path::Path;
use std::ptr::{NonNull, null, null_mut};

use windows_sys::Win32::Security::Cryptography::{
    CERT_CONTEXT, CERT_FIND_EXISTING, CERT_STORE_ADD_REPLACE_EXISTING,
    CERT_STORE_PROV_SYSTEM_REGISTRY_W, CERT_SYSTEM_STORE_LOCAL_MACHINE, CTL_USAGE,
    CertAddCertificateContextToStore, CertCloseStore, CertCreateCertificateContext,
    CertDeleteCertificateFromStore, CertFindCertificateInStore, CertFreeCertificateContext,
    CertOpenStore, CertSetEnhancedKeyUsage, HCERTSTORE, X509_ASN_ENCODING,
    szOID_PKIX_KP_SERVER_AUTH,
};

use super::call::{check, wide};

/// The name of the store.
pub(crate) const STORE: &str = "Root";

/// Trusts a CA only for TLS servers. Without that limit, its admins could also sign programs in any
/// name.
pub(crate) fn add(_file: &Path, der: &[u8]) -> io::Result<()> {
    let certificate = Certificate::parse(der)?;
    let store = Store::open()?;
    let mut purpose = szOID_PKIX_KP_SERVER_AUTH.cast_mut();
    let purposes = CTL_USAGE {
        cUsageIdentifier: 1,
        rgpszUsageIdentifier: &raw mut purpose,
    };
    // SAFETY: the certificate and the store are open, and the calls only read `purposes`.
    unsafe {
        // The limit comes first, so that the store never has the CA without it.
        check(CertSetEnhancedKeyUsage(certificate.0, &purposes))?;
        check(CertAddCertificateContextToStore(
            store.0,
            certificate.0,
            CERT_STORE_ADD_REPLACE_EXISTING,
            null_mut(),
        ))
    }
}

/// Undoes [`add`]. Succeeds if the store does not have the CA.
pub(crate) fn remove(_file: &Path, der: &[u8]) -> io::Result<()> {
    let certificate = Certificate::parse(der)?;
    let store = Store::open()?;
    // SAFETY: the certificate and the store are open. The deletion frees `found`, even if it fails.
    unsafe {
        let wanted = certificate.0.cast();
        let found = CertFindCertificateInStore(
            store.0,
            X509_ASN_ENCODING,
            0,
            CERT_FIND_EXISTING,
            wanted,
            null(),
        );
        if found.is_null() {
            Ok(())
        } else {
            check(CertDeleteCertificateFromStore(found))
        }
    }
}

struct Certificate(*const CERT_CONTEXT);

impl Certificate {
    fn parse(der: &[u8]) -> io::Result<Self> {
        let length = u32::try_from(der.len()).map_err(io::Error::other)?;
        // SAFETY: the call copies the bytes of `der`.
        let parsed =
            unsafe { CertCreateCertificateContext(X509_ASN_ENCODING, der.as_ptr(), length) };
        Ok(Self(
            NonNull::new(parsed)
                .ok_or_else(io::Error::last_os_error)?
                .as_ptr(),
        ))
    }
}

impl Drop for Certificate {
    fn drop(&mut self) {
        // SAFETY: the context has no other owner.
        unsafe { CertFreeCertificateContext(self.0) };
    }
}

struct Store(HCERTSTORE);

impl Store {
    /// Opens only the machine's own store, without those of Microsoft and of group policies.
    fn open() -> io::Result<Self> {
        let name = wide(STORE);
        // SAFETY: this provider takes a name with a final zero.
        let store = unsafe {
            CertOpenStore(
                CERT_STORE_PROV_SYSTEM_REGISTRY_W,
                0,
                0,
                CERT_SYSTEM_STORE_LOCAL_MACHINE,
                name.as_ptr().cast(),
            )
        };
        Ok(Self(
            NonNull::new(store)
                .ok_or_else(io::Error::last_os_error)?
                .as_ptr(),
        ))
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // SAFETY: the handle has no other owner.
        unsafe { CertCloseStore(self.0, 0) };
    }
}
