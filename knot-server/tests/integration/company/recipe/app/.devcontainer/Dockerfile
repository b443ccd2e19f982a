FROM buildpack-deps:bookworm-curl
RUN curl -fsS -o /from-dockerfile https://downloads.example.com/greeting
