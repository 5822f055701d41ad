# Copy this file into your project, beside package.json and server.mjs. Then: docker build -t web-service .
FROM node:26-bookworm-slim
ENV NODE_ENV=production MALLOC_ARENA_MAX=2
# Volumes take their owner from these directories.
RUN install -d -o node -g node /data /backups
WORKDIR /app
# quorate is not published on npm yet. So first run `npm pack ../quorate && npm install ./quorate-*.tgz` in your project.
COPY quorate-*.tgz ./
COPY package.json package-lock.json ./
RUN npm ci --omit=dev
# Add your other files. `COPY . .` needs a .dockerignore with node_modules, .env, and the directories of local stores and backups.
COPY *.mjs ./
USER 1000
ENV QUORATE_DATA_DIR=/data QUORATE_LISTEN_CLIENT_URLS=ws://127.0.0.1:7400 QUORATE_LISTEN_PEER_URLS=ws://0.0.0.0:7401
EXPOSE 8080 7401
# After a reboot of all machines, the replicas first check their backup target.
HEALTHCHECK --interval=5s --start-period=3m CMD ["node", "-e", "fetch('http://127.0.0.1:8080/readyz').then(({ ok }) => process.exit(ok ? 0 : 1))"]
# Node.js is PID 1, so it gets SIGTERM.
CMD ["node", "server.mjs"]
