"""Certificates and signed tokens in a folder, made with openssl."""

import base64
import json
import subprocess
import time

from temporalio.service import TLSConfig

NEW_CERTIFICATE = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 90"


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Credentials:
    def __init__(self, folder):
        self.folder = folder
        self.openssl(f"{NEW_CERTIFICATE} -keyout ca.key -out ca.pem -subj /CN=ca")
        self.issue("client", "client.example")
        self.openssl("genrsa -out tokens.key 2048")
        modulus = bytes.fromhex(self.openssl("rsa -in tokens.key -noout -modulus").decode().split("=")[1])
        key = {"kty": "RSA", "kid": "test", "use": "sig", "alg": "RS256", "n": encode(modulus), "e": "AQAB"}
        (folder / "jwks.json").write_text(json.dumps({"keys": [key]}))
        self.admin = self.token("temporal-system:admin")

    def openssl(self, words, data=b""):
        command = ["openssl", *words.split()]
        return subprocess.run(command, cwd=self.folder, input=data, capture_output=True, check=True).stdout

    def issue(self, file, name):
        self.openssl(
            f"{NEW_CERTIFICATE} -CA ca.pem -CAkey ca.key -keyout {file}.key -out {file}.pem -subj /CN={name} "
            f"-addext subjectAltName=DNS:{name},IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        )

    def token(self, permission):
        claims = {"sub": "test", "exp": int(time.time()) + 86400, "permissions": [permission]}
        signed = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "test"}, claims))
        return f"{signed}.{encode(self.openssl('dgst -sha256 -sign tokens.key', signed.encode()))}"

    def server(self, cluster):
        """The section `global` of a server that runs in the folder, and requires a certificate and a token."""
        self.issue(cluster, cluster)
        identity, client = {"certFile": f"{cluster}.pem", "keyFile": f"{cluster}.key"}, {"rootCaFiles": ["ca.pem"]}
        keys = {"keySourceURIs": [(self.folder / "jwks.json").as_uri()]}
        return {
            "tls": {
                "frontend": {"server": {**identity, "clientCaFiles": ["ca.pem"], "requireClientAuth": True}},
                "remoteClusters": {"127.0.0.1": {"server": identity, "client": client}},
            },
            "authorization": {"authorizer": "default", "claimMapper": "default", "jwtKeyProvider": keys},
        }

    def files(self):
        return [self.folder / name for name in ("ca.pem", "client.pem", "client.key")]

    def for_sdk(self):
        authority, certificate, key = (file.read_bytes() for file in self.files())
        tls = TLSConfig(server_root_ca_cert=authority, client_cert=certificate, client_private_key=key)
        return {"tls": tls, "api_key": self.admin}

    def variables(self):
        """For commands and for the drivers of workers."""
        names = (f"TEMPORAL_TLS_{name}_PATH" for name in ("SERVER_CA_CERT", "CLIENT_CERT", "CLIENT_KEY"))
        return {**dict(zip(names, map(str, self.files()), strict=True)), "TEMPORAL_API_KEY": self.admin}

    def source_options(self, token):
        files = zip(("ca", "cert", "key"), self.files(), strict=True)
        return [*(f"--from-tls-{name}-path={file}" for name, file in files), f"--from-api-key={token}"]
