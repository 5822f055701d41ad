# In the root of the repository: docker build -f examples/web-service/Dockerfile -t web-service .
FROM node:22-bookworm-slim AS build
WORKDIR /quorate
COPY package.json package-lock.json ./
RUN npm ci --ignore-scripts
COPY . .
RUN npm pack

# Your own image starts here. Run `npm pack` in your clone of quorate, put the file beside your own, and remove `--from=build /quorate/`
# from the first COPY. Put your own files into the last COPY, and into CMD.
FROM node:22-bookworm-slim
ENV NODE_ENV=production MALLOC_ARENA_MAX=2
WORKDIR /app
COPY --from=build /quorate/quorate-*.tgz ./
# hadolint ignore=DL3016
RUN echo '{ "type": "module" }' > package.json && npm install ./quorate-*.tgz @aws-sdk/client-s3 \
  && install -d -o node -g node /data /backups
COPY examples/web-service/*.js ./
USER 1000
ENV DATA_DIR=/data CLIENT_URL=ws://127.0.0.1:7400 PEER_URL=ws://0.0.0.0:7401
EXPOSE 8080 7401
HEALTHCHECK --interval=5s CMD ["node", "-e", "fetch('http://127.0.0.1:8080/readyz').then(({ ok }) => process.exit(ok ? 0 : 1))"]
# Node.js is PID 1, so it gets SIGTERM.
CMD ["node", "server.js"]
