"""Stands in for cert-manager: makes the secrets that the Certificates of a rendered chart ask for."""

import tempfile
from pathlib import Path

from harness import run

USAGES = {"server auth": "serverAuth", "client auth": "clientAuth"}


def issue(spec, authority=None):
    """The secret for a Certificate. Without `authority`, the secret of a CA, the certificate signs itself."""
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    command += ["-keyout", "tls.key", "-out", "tls.crt", "-subj", f"/CN={spec['commonName']}"]
    names = [f"DNS:{name}" for name in spec.get("dnsNames", [])] + [f"IP:{ip}" for ip in spec.get("ipAddresses", [])]
    extensions = {"basicConstraints": ["critical", f"CA:{'TRUE' if spec.get('isCA') else 'FALSE'}"]}
    extensions["subjectAltName"] = names
    extensions["extendedKeyUsage"] = [USAGES[usage] for usage in spec.get("usages", []) if usage in USAGES]
    command += [word for key, parts in extensions.items() if parts for word in ["-addext", f"{key}={','.join(parts)}"]]
    with tempfile.TemporaryDirectory() as folder:
        if authority:
            Path(folder, "ca.crt").write_text(authority["tls.crt"])
            Path(folder, "ca.key").write_text(authority["tls.key"])
            command += ["-CA", "ca.crt", "-CAkey", "ca.key"]
        run(*command, cwd=folder)
        secret = {file: Path(folder, file).read_text() for file in ["tls.crt", "tls.key"]}
    return secret | {"ca.crt": (authority or secret)["tls.crt"]}


def issue_all(objects, cluster_issuers):
    """The secrets by name. `cluster_issuers` has the CA's secret for each ClusterIssuer."""
    issuers = {read["metadata"]["name"]: read["spec"] for read in objects if read["kind"] == "Issuer"}
    specs = [read["spec"] for read in objects if read["kind"] == "Certificate"]
    secrets = {}
    for spec in sorted(specs, key=lambda spec: not spec.get("isCA")):
        name = spec["issuerRef"]["name"]
        if spec["issuerRef"].get("kind") == "ClusterIssuer":
            authority = cluster_issuers[name]
        else:
            authority = None if "selfSigned" in issuers[name] else secrets[issuers[name]["ca"]["secretName"]]
        secrets[spec["secretName"]] = issue(spec, authority)
    return secrets
