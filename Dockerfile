# A node in a container. As shipped it listens on every address, and without a password it serves only clients inside
# the container (protected mode): set KVORUM_REQUIREPASS, or KVORUM_PROTECTED_MODE=no on a private network.
#
#   docker build -t kvorum .
#   export KVORUM_REQUIREPASS="$(openssl rand -hex 24)"
#   docker run -p 127.0.0.1:6379:6379 -e KVORUM_REQUIREPASS -v kvorum-data:/data kvorum

# The workspace with empty crates. It changes only with the manifests and the build of Lua.
FROM rust:1.100-trixie AS outline
WORKDIR /source
COPY Cargo.toml Cargo.lock ./
COPY bench/micro bench/micro
COPY tests/features tests/features
COPY crates crates
COPY src src
RUN find . -type f ! -name 'Cargo.*' ! -name lib.rs ! -name main.rs ! -path ./crates/script/build.rs \
        ! -path './crates/script/patches/*' -delete \
    && find . -type d -empty -delete \
    && find . -name lib.rs -exec truncate -s 0 {} + -o -name main.rs -exec truncate -s 0 {} +

FROM rust:1.100-trixie AS build
# For licences.py.
RUN apt-get update && apt-get install -y --no-install-recommends python3
WORKDIR /source
# As in .cargo/config.toml.
ENV MIMALLOC_DEFINES="MI_ENABLE_LARGE_PAGES=1 MI_PAGE_LARGE_CACHE_OFFSET=0 MI_PROFILE=0 MI_STATS=0"
# Dependencies get a layer of their own, which a change to the source does not rebuild.
COPY --from=outline /source ./
RUN cargo build --profile dist --locked --package kvorum --lib
COPY conf/package/licences.py ./
RUN python3 licences.py >third-party-licences
COPY crates crates
COPY src src
# Copied files keep their times, so cargo would take the empty libraries for the newer ones.
RUN touch src/lib.rs crates/*/src/lib.rs && cargo build --profile dist --locked --package kvorum

FROM debian:trixie-slim
# The public certificate authorities, for rediss:// sources, and rclone, for `kvorum backup --upload`.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates rclone && rm -rf /var/lib/apt/lists/*
# A user id that the platform assigns, or that `docker run --user` names, is in group 0.
RUN groupadd --gid 10001 kvorum && useradd --uid 10001 --gid kvorum --home-dir /data --shell /usr/sbin/nologin kvorum \
    && install -d -o 10001 -g 0 -m 775 /data
COPY --from=build /source/target/dist/kvorum /usr/local/bin/kvorum
COPY --from=build /source/third-party-licences /usr/share/doc/kvorum/third-party-licences
COPY LICENSE /usr/share/doc/kvorum/copyright
COPY --chown=10001:10001 conf/kvorum.toml /etc/kvorum/kvorum.toml
# Every IPv4 address, and every IPv6 address if the kernel has IPv6.
ENV KVORUM_BIND=0.0.0.0,-:: KVORUM_DATA_DIR=/data KVORUM_CONFIG=/etc/kvorum/kvorum.toml
# By number, so that Kubernetes can tell that it is not root.
USER 10001:10001
WORKDIR /data
VOLUME /data
# Clients, other nodes, HTTP.
EXPOSE 6379 16379 7379
STOPSIGNAL SIGTERM
# Takes the node's address and password from the KVORUM_ variables and the config file.
HEALTHCHECK --interval=5s --timeout=4s --start-period=30s CMD ["kvorum", "health"]
ENTRYPOINT ["kvorum"]
CMD ["server"]
