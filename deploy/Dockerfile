# docker build -f deploy/Dockerfile -t quorate .
FROM node:26-bookworm-slim AS build
WORKDIR /quorate
COPY package.json package-lock.json ./
RUN npm ci --ignore-scripts
COPY . .
# TypeScript would stay otherwise, because it is an optional peer of valibot.
RUN npm run build && npm prune --omit=dev --omit=optional --ignore-scripts

FROM node:26-bookworm-slim
ENV NODE_ENV=production
# Saves 30 to 40 MB (docs/reference/performance.md#settings-that-save-memory).
ENV MALLOC_ARENA_MAX=2
WORKDIR /quorate
COPY --from=build /quorate/package.json ./
COPY --from=build /quorate/node_modules ./node_modules
COPY --from=build /quorate/dist ./dist
# Volumes take their owner from these directories.
RUN ln -s /quorate/dist/cli/main.js /usr/local/bin/quorate && install -d -o node -g node /data /certs
USER 1000
VOLUME /data
EXPOSE 7400 7401
# Otherwise, commands also try the other two ports of `quorate cluster`, and the health check fails. QUORATE_ENDPOINTS overrides it.
ENV ETCDCTL_ENDPOINTS=127.0.0.1:7400
# Checks that this member responds. QUORATE_ENDPOINTS, QUORATE_CACERT, QUORATE_CERT and QUORATE_KEY say how to connect.
HEALTHCHECK --interval=15s --timeout=10s --start-period=30s CMD ["quorate", "endpoint", "health", "--live"]
# The member is PID 1. So it gets the signal of `docker stop`, transfers leadership and shuts down.
ENTRYPOINT ["quorate"]
# A flag for a setting would override its variable, such as QUORATE_DATA_DIR.
CMD ["server", "--default-dir", "/data"]
