services:
  web:
    image: app
    init: true
    ports: ["8081:8080"]
    volumes: ["./www:/www"]
  client:
    image: app
    command: sh -c 'until wget -qO- http://web:8080; do sleep 1; done'
    depends_on: [web]
