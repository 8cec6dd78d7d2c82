// Usage: node upload.mjs TOOLS ENDPOINT FILE. Uploads a file with tus-js-client and prints its URL.
import { createReadStream } from "node:fs";
import { createRequire } from "node:module";

const [tools, endpoint, file] = process.argv.slice(2);
const { Upload } = createRequire(`${tools}/`)("tus-js-client");

const upload = new Upload(createReadStream(file), {
  endpoint,
  metadata: { filename: "報告書.mp4", filetype: "video/mp4" },
  retryDelays: [0, 100, 1000, 3000, 3000, 3000],
  onError(error) {
    process.stderr.write(`${error}\n`, () => process.exit(1));
  },
  onSuccess() {
    process.stdout.write(upload.url, () => process.exit(0));
  },
});
upload.start();
