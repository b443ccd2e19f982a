FROM scratch
COPY busybox /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN mkdir /www && echo built >/www/index.html
USER 1000
CMD ["httpd", "-f", "-p", "8080", "-h", "/www"]
