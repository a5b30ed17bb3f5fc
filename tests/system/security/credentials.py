"""Test passwords and certificates.

A "login" is a dictionary with the credential fields of a `--secured` command; see `tests/clients/README.md`.
"""

import datetime
import ipaddress
import pathlib
import secrets
import time

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, pkcs12

from system.harness.network import HOST

DAY_S = 86400
SECRETS: dict[bytes, str] = {}
"""Every secret used in this run, mapped to its description. `test_leaks.py` searches the nodes' output for them."""


def register_secret(description: str, text: str | None = None) -> str:
    """Records `text`, or a new random password, in `SECRETS` and returns it."""
    text = text or secrets.token_hex(12)
    SECRETS[text.encode()] = description
    return text


def write_atomically(path: pathlib.Path, contents: bytes) -> None:
    """Replaces a file by renaming, so that a node never reads a partial write."""
    temporary = path.with_suffix(".new")
    temporary.write_bytes(contents)
    temporary.replace(path)


def utc_datetime(seconds: float) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC)


class Certificate:
    """A certificate and its private key. Without an `issuer`, it is a self-signed CA certificate."""

    def __init__(
        self,
        name: str,
        issuer: "Certificate | None" = None,
        expires_at: int | None = None,
        *,
        host: str = HOST,
        usage: x509.ObjectIdentifier | None = None,
    ):
        self.key: ec.EllipticCurvePrivateKey = ec.generate_private_key(ec.SECP256R1())
        self.name: x509.Name = x509.Name.from_rfc4514_string(f"CN={name}")
        self.serial = x509.random_serial_number()
        signer, public, now = issuer or self, self.key.public_key(), time.time()
        times = utc_datetime(now - DAY_S), utc_datetime(expires_at or now + DAY_S)
        builder = x509.CertificateBuilder(signer.name, self.name, public, self.serial, *times)
        builder = builder.add_extension(x509.BasicConstraints(ca=not issuer, path_length=None), True)
        builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(public), False)
        builder = builder.add_extension(signer.identifier(), False)
        if usage:
            builder = builder.add_extension(x509.ExtendedKeyUsage([usage]), False)
        if issuer:
            names = [x509.IPAddress(ipaddress.ip_address(host)), x509.DNSName("localhost")]
            builder = builder.add_extension(x509.SubjectAlternativeName(names), False)
        else:
            ca_key_usage = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
            builder = builder.add_extension(ca_key_usage, True)
        self.signed = builder.sign(signer.key, hashes.SHA256())
        self.pem, self.der = self.signed.public_bytes(Encoding.PEM), self.signed.public_bytes(Encoding.DER)

    def identifier(self) -> x509.AuthorityKeyIdentifier:
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())

    def login(self, directory: pathlib.Path) -> dict:
        path = directory / f"{self.serial:x}.pem"
        path.write_bytes(self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()) + self.pem)
        return {"certificate": path}

    def keystore(self, password: str) -> bytes:
        SECRETS[self.key.private_numbers().private_value.to_bytes(32, "big")] = "a node's private key"
        # The default of 20,000 rounds is slow in a test build.
        encryption = serialization.PrivateFormat.PKCS12.encryption_builder().kdf_rounds(100).build(password.encode())
        return pkcs12.serialize_key_and_certificates(b"node", self.key, self.signed, None, encryption)

    def crl_for(self, issued: "Certificate") -> bytes:
        revoked_at, next_update = utc_datetime(time.time() - 1), utc_datetime(time.time() + DAY_S)
        builder = x509.CertificateRevocationListBuilder(self.name, revoked_at, next_update)
        builder = builder.add_revoked_certificate(x509.RevokedCertificateBuilder(issued.serial, revoked_at).build())
        builder = builder.add_extension(x509.CRLNumber(1), False).add_extension(self.identifier(), False)
        return builder.sign(self.key, hashes.SHA256()).public_bytes(Encoding.PEM)
