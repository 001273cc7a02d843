#!/bin/sh
# Creates test certificates: a CA, one for each of the clusters a and b, one for their clients, and
# a key for gossip. Valid for a year, and only for localhost. Needs openssl 3. Usage: certificates.sh FOLDER
set -eu
cd "${1:?certificates.sh FOLDER}"

# An existing CA is kept, so that certificates can be rotated one at a time.
if [ ! -e ca.pem ]; then
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout ca.key -out ca.pem -days 365 \
        -subj "/CN=meridian example" -addext basicConstraints=critical,CA:TRUE -addext keyUsage=critical,keyCertSign 2>/dev/null
fi

# A cluster's certificate contains the cluster's name, by which peers identify it.
vouch() {
    openssl req -x509 -CA ca.pem -CAkey ca.key -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 365 \
        -keyout "$1.key.new" -out "$1.pem.new" -subj "/CN=$1" -addext "subjectAltName=$2" \
        -addext basicConstraints=critical,CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth 2>/dev/null
    mv "$1.key.new" "$1.key"
    mv "$1.pem.new" "$1.pem"
}
vouch a DNS:a,DNS:localhost,IP:127.0.0.1
vouch b DNS:b,DNS:localhost,IP:127.0.0.1
vouch client DNS:client.example

[ -e gossip.key ] || openssl rand -hex -out gossip.key 32
