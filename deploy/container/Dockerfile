# docker build --tag=meridian --file deploy/container/Dockerfile .
FROM rust:1.100-slim-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends python3 && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
# The regular Debian package. It has no date, because the build context has no Git history.
RUN SOURCE_DATE_EPOCH=0 deploy/package --to /package

FROM debian:bookworm-slim
# The package reuses an existing user. A fixed UID lets volumes and policies refer to it.
RUN useradd --system --user-group --uid 999 --home-dir /var/lib/meridian --shell /usr/sbin/nologin meridian
COPY --from=build /package/*.deb /tmp/
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates /tmp/meridian_*.deb \
    && rm -rf /var/lib/apt/lists/* /tmp/*.deb
COPY deploy/container/template.yaml /etc/meridian/template.yaml
COPY deploy/container/entrypoint /usr/local/bin/entrypoint
USER meridian
WORKDIR /var/lib/meridian
VOLUME /var/lib/meridian
# gRPC, the HTTP API and health checks, metrics
EXPOSE 7233 7243 9090
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --start-period=60s CMD ["entrypoint", "ready"]
ENTRYPOINT ["entrypoint"]
CMD ["start"]
