#!/usr/bin/env bash
# Creates the files of this folder with openssl, keytool and certtool. The keys protect nothing.
set -euo pipefail
data="$(cd "$(dirname "$0")" && pwd)"
scratch="$(mktemp -d)"
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"

ec_key() { openssl genpkey -algorithm EC -pkeyopt "ec_paramgen_curve:$2" -out "$1.key"; }
root() { openssl req -x509 -key "$1.key" -subj "/CN=$1" -days 36500 -out "$1.pem"; }
# issue NAME KEY ISSUER [OPTION...]
issue() {
    openssl req -new -key "$2.key" -subj "/CN=$1" |
        openssl x509 -req -CA "$3.pem" -CAkey "$3.key" -days 36500 -out "$1.pem" "${@:4}"
}
node() { issue "$@" -extfile <(echo "subjectAltName=URI:chitchat://c/n"); }
# list NAME SETTING [OPTION...]
list() {
    printf '%s\n' '[ca]' default_ca=ca database=index default_md=sha256 default_crl_days=36500 "$2" \
        '[scope]' "issuingDistributionPoint=critical,fullname:URI:http://example.org/$1" >list.cnf
    openssl ca -config list.cnf -keyfile ca.key -cert ca.pem -gencrl -out "$1.crl" "${@:3}"
}

for name in ca node server-ca; do ec_key "$name" P-256; done
ec_key p521 P-521
openssl genrsa -out rsa1024.key 1024
openssl ec -in node.key -param_enc explicit -out explicit.key
openssl ec -in node.key -conv_form compressed -out compressed.key
for name in ca p521 rsa1024 explicit compressed; do root "$name"; done

node node node ca
node sha1 node ca -sha1
node sha512 node ca -sha512
node under-p521 node p521
node under-rsa1024 node rsa1024
issue no-extensions node ca
issue server-ca server-ca ca -extfile <(printf 'basicConstraints=CA:TRUE\nextendedKeyUsage=serverAuth\n')
node under-server-ca node server-ca
cat server-ca.pem >>under-server-ca.pem

keytool -genkeypair -keyalg EC -groupname secp256r1 -dname CN=n -keystore keytool.p12 -storepass changeit
keytool -importcert -noprompt -file ca.pem -storetype JKS -keystore ca.jks -storepass changeit
openssl pkcs12 -in keytool.p12 -passin pass:changeit -nodes -nocerts -out keytool.key
node keytool keytool ca
# About every second key has a scalar of 33 bytes.
until certtool --generate-privkey --key-type ecdsa --no-text --outfile certtool.key &&
    openssl asn1parse -in certtool.key | grep 'l=  33'; do :; done
node certtool certtool ca
openssl crl2pkcs7 -nocrl -certfile ca.pem -out ca.p7b
openssl crl2pkcs7 -nocrl -certfile ca.pem -outform DER -out ca.p7c

touch index
echo 01 >number
list version-1 ''
list sha1 crlnumber=number -md sha1
list newer-scope crlnumber=number -crlexts scope -crl_lastupdate 20250201000000Z
openssl ca -config list.cnf -keyfile ca.key -cert ca.pem -revoke node.pem
list older-scope crlnumber=number -crlexts scope -crl_lastupdate 20250101000000Z

rm ca.key server-ca.*
cp ./*.{pem,key,crl,p12,p7b,p7c,jks} "$data"
