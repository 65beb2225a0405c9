# Build with docker, podman or buildah: docker build -f Containerfile -t drover .
# The base image must provide Node 26, npm, a shell and glibc.
ARG BASE=node:26-slim

FROM ${BASE} AS build
WORKDIR /build
COPY package.json package-lock.json .npmrc ./
COPY tools/binaries tools/binaries
COPY tools/release/git-install.ts tools/release/
RUN npm install
COPY . .
RUN node tools/release/bundle.ts && npm prune --omit=dev \
 && rm -rf .git src tools node_modules/.bin && mkdir /data

FROM ${BASE}
COPY --from=build /build /opt/drover
COPY --from=build --chown=1000:1000 /data /var/lib/drover
RUN ln -s /opt/drover/bin/drover.mjs /usr/bin/drover
USER 1000:1000
WORKDIR /var/lib/drover
# The flag is the one that `drover run` gives its processes (src/service/runtime/threads/young-generation.ts).
ENTRYPOINT ["node", "--max-semi-space-size=16", "/opt/drover/bin/drover.mjs"]
