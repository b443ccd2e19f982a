ARG IMAGES
FROM ${IMAGES}/node:1
WORKDIR /app
# The build reaches no package registry, so the base image has the result of `npm install`.
RUN cp -a /opt/node_modules .
EXPOSE 5173
CMD ["node", "node_modules/.bin/vite"]
