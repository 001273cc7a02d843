# A member of a quorum that has no cluster. `systemctl start meridian-witness` runs it, in a third location.
log: {stdout: true, level: info}
witness: {name: w, rpcAddress: "127.0.0.1:7300", grpcPort: 7300, bindOnIP: 127.0.0.1, file: /var/lib/meridian/witness.db}
