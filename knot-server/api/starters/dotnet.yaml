name: dotnet
description: The .NET 10 SDK
icon: dotnet
platform: docker
image: mcr.microsoft.com/dotnet/sdk:10.0
ports:
  web: 8080/http
volumes:
  # Only files in volumes outlive a stop.
  home: /root
memory: 4g
idle_timeout: 2h
start_on_connect: true
readme: |
  Keep your work in `/root`: everything else is reset when the space stops.

  - Start a project with `dotnet new web`.
  - Let your server listen on port 8080, then open **web** on the page of the space.
