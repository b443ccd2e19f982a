import { defineConfig } from "vite";

export default defineConfig({
  server: { host: "0.0.0.0", strictPort: true, allowedHosts: ["web"], proxy: { "/api": "http://app:8000" } },
});
