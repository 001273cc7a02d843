#!/bin/sh
# Provisions the tools that packages are tested with, below tests/.provision/packaging. Does nothing when nothing changed.
#
# Debian's packages are unpacked there and not installed: no service starts, and it takes no root. On other systems, the tests use
# what is on the path, and skip what is not.
set -eu
cd "$(dirname "$0")"
provision=$PWD/../.provision/packaging
# Recreating Python's folder also removes the stamp.
stamp=$PWD/../.provision/python/packaging.stamp
wanted=$(cksum provision.sh requirements.txt dockerfile/*; command -v micromamba || true)
if [ "$(cat "$stamp" 2>/dev/null)" = "$wanted" ]; then exit; fi
mkdir -p "$provision/debian" "$provision/go" "$provision/debs"

# The reader of compose files that Docker has inside, and its parser of Dockerfiles.
GOBIN=$provision/go go install github.com/compose-spec/compose-go/v2/cmd@v2.14.0
mv "$provision/go/cmd" "$provision/go/compose-spec"
(cd dockerfile && go build -buildvcs=false -mod=readonly -o "$provision/go/dockerfile" .)

# Helm, the control plane of Kubernetes, and the checks of a release.
if command -v micromamba >/dev/null; then
    rm -rf "$provision/kubernetes"
    micromamba create --quiet --yes --root-prefix "$provision/cache" --prefix "$provision/kubernetes" --channel conda-forge \
        kubernetes-helm=4.2 kubernetes-server=1.34 etcd=3.4 actionlint=1.7 cargo-deny=0.19
    rm -rf "$provision/cache"
fi

# The schemas of Kubernetes.
../.provision/python/bin/pip install --quiet --disable-pip-version-check --no-deps --requirement requirements.txt

if command -v apt-get >/dev/null; then
    if [ "$(id -u)" = 0 ]; then apt-get update -q; fi
    (cd "$provision/debs" && apt-get download -q debootstrap docker-registry fish libpcre2-32-0 libunwind8 mandoc prometheus shellcheck strace zsh)
    for package in "$provision"/debs/*.deb; do dpkg-deb --extract "$package" "$provision/debian"; done
    rm -r "$provision/debs"
    # A fresh Debian, in which a package is installed.
    if [ "$(id -u)" = 0 ] && [ ! -e "$provision/debian.tar" ]; then
        fresh=$(mktemp -d)
        # A program that is built here may need this system's libc.
        # shellcheck source=/dev/null
        suite=$(. /etc/os-release && echo "${VERSION_CODENAME:-stable}")
        DEBOOTSTRAP_DIR=$provision/debian/usr/share/debootstrap \
            "$provision/debian/usr/sbin/debootstrap" --variant=minbase "$suite" "$fresh"
        # Its users read it, too.
        chmod 0755 "$fresh"
        tar --one-file-system -C "$fresh" -cf "$provision/debian.tar" .
        rm -r "$fresh"
    fi
fi
echo "$wanted" >"$stamp"
