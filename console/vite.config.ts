import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { defineConfig, type Plugin } from "vite";

/** Writes a compressed copy of each file, so that the broker compresses nothing at run time. */
const precompress: Plugin = {
  name: "precompress",
  writeBundle({ dir = "dist" }, bundle) {
    for (const file of Object.values(bundle)) {
      const contents = file.type === "chunk" ? file.code : file.source;
      writeFileSync(join(dir, `${file.fileName}.gz`), gzipSync(contents, { level: 9 }));
    }
  },
};

export default defineConfig({
  plugins: [precompress],
  // The content security policy forbids data URLs.
  build: { target: "es2022", assetsInlineLimit: 0, modulePreload: false, reportCompressedSize: false },
  // The broker requires the Origin and Host headers to agree, so the proxy changes neither.
  server: { proxy: { "/api": { target: process.env.CONSOLE_NODE ?? "http://127.0.0.1:9644", changeOrigin: false } } },
});
