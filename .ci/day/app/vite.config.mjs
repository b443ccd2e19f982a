export default { clearScreen: false, cacheDir: "/tmp/vite", server: { allowedHosts: [`.${process.env.KNOT_PORT_DOMAIN}`] } };
