"""Passwords and certificates. A login is a dictionary, with the fields of an order in `tests/clients/README.md`."""

import datetime
import ipaddress
import pathlib
import secrets
import time

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    pkcs12,
)

HOST = "127.0.0.1"
DAY_S = 86400
SECRETS = {}
"""Every secret of this run, and what it is: none may be found in what the nodes tell."""


def secret(what: str, text: str | None = None) -> str:
    text = text or secrets.token_hex(12)
    SECRETS[text.encode()] = what
    return text


def replace(path: pathlib.Path, contents: bytes) -> None:
    """Nobody reads half of it."""
    new = path.with_suffix(".new")
    new.write_bytes(contents)
    new.replace(path)


def moment(seconds: float) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc)


class Certificate:
    """With its key. Without an issuer it is that of an authority."""

    def __init__(self, name: str, issuer: "Certificate | None" = None, end: int | None = None):
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.name, self.serial = x509.Name.from_rfc4514_string(f"CN={name}"), x509.random_serial_number()
        signer, public, now = issuer or self, self.key.public_key(), time.time()
        times = moment(now - DAY_S), moment(end or now + DAY_S)
        made = x509.CertificateBuilder(signer.name, self.name, public, self.serial, *times)
        made = made.add_extension(x509.BasicConstraints(ca=not issuer, path_length=None), True)
        made = made.add_extension(x509.SubjectKeyIdentifier.from_public_key(public), False)
        made = made.add_extension(signer.identifier(), False)
        if issuer:
            names = [x509.IPAddress(ipaddress.ip_address(HOST)), x509.DNSName("localhost")]
            made = made.add_extension(x509.SubjectAlternativeName(names), False)
        else:
            signs_certificates_and_lists = x509.KeyUsage(*[False] * 5, True, True, False, False)
            made = made.add_extension(signs_certificates_and_lists, True)
        self.signed = made.sign(signer.key, hashes.SHA256())
        self.pem, self.der = self.signed.public_bytes(Encoding.PEM), self.signed.public_bytes(Encoding.DER)

    def identifier(self) -> x509.AuthorityKeyIdentifier:
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())

    def login(self, directory: pathlib.Path) -> dict:
        path = directory / f"{self.serial:x}.pem"
        path.write_bytes(self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()) + self.pem)
        return {"certificate": path}

    def keystore(self, password: str) -> bytes:
        SECRETS[self.key.private_numbers().private_value.to_bytes(32, "big")] = "a node's private key"
        locked = BestAvailableEncryption(password.encode())
        return pkcs12.serialize_key_and_certificates(b"node", self.key, self.signed, None, locked)

    def revocation_of(self, issued: "Certificate") -> bytes:
        since, until = moment(time.time() - 1), moment(time.time() + DAY_S)
        made = x509.CertificateRevocationListBuilder(self.name, since, until)
        made = made.add_revoked_certificate(x509.RevokedCertificateBuilder(issued.serial, since).build())
        made = made.add_extension(x509.CRLNumber(1), False).add_extension(self.identifier(), False)
        return made.sign(self.key, hashes.SHA256()).public_bytes(Encoding.PEM)
