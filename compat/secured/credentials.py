"""Generates certificates and signed tokens for one run of a broker. The program `openssl` does the cryptography."""
from __future__ import annotations

import base64
import json
import subprocess
import time
from pathlib import Path

AUDIENCE = "broker"
ISSUER = "compat"
HEADER = {"alg": "RS256", "kid": "first"}


def certificate(stem: Path, subject: str, authority: Path | None = None) -> None:
    """Writes STEM.key, STEM.crt, and STEM.pem with both. Without an authority, the certificate is an authority's own."""
    if authority:
        options = ["-CA", f"{authority}.crt", "-CAkey", f"{authority}.key", "-addext", "subjectAltName=IP:127.0.0.1,DNS:localhost"]
    else:
        options = ["-addext", "basicConstraints=critical,CA:TRUE", "-addext", "keyUsage=keyCertSign"]
    key, public = stem.with_suffix(".key"), stem.with_suffix(".crt")
    openssl("req", "-x509", "-config", "/dev/null", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
            "-addext", "subjectKeyIdentifier=hash", "-subj", subject, "-keyout", key, "-out", public, *options)
    stem.with_suffix(".pem").write_text(key.read_text() + public.read_text())


def signing_key(key: Path) -> str:
    """Writes a private key for tokens, and returns the JWKS document with its public key."""
    openssl("genrsa", "-f4", "-out", key, "2048")
    modulus = openssl("rsa", "-in", key, "-noout", "-modulus").decode().removeprefix("Modulus=")
    return json.dumps({"keys": [{**HEADER, "kty": "RSA", "use": "sig", "e": "AQAB", "n": base64url(bytes.fromhex(modulus))}]})


def token(key: Path, user: str) -> str:
    """A signed JWT that is valid for a day."""
    now = int(time.time())
    claims = {"sub": user, "iss": ISSUER, "aud": AUDIENCE, "iat": now, "exp": now + 86400}
    signed = ".".join(base64url(json.dumps(part).encode()) for part in (HEADER, claims))
    return signed + "." + base64url(openssl("dgst", "-sha256", "-sign", key, data=signed.encode()))


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(*arguments: str | Path, data: bytes = b"") -> bytes:
    done = subprocess.run(["openssl", *arguments], input=data, capture_output=True)
    if done.returncode:
        raise RuntimeError(f"openssl {arguments[0]} failed: {done.stderr.decode()}")
    return done.stdout
