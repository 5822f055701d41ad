/**
 * `npm run api`: updates the reports of the public API in api/, so that each change of it shows in a diff.
 * `npm run api -- --check` writes nothing, and fails if a report is stale. API Extractor reads the built declarations.
 */
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { Extractor, ExtractorConfig, ExtractorLogLevel } from "@microsoft/api-extractor";

const REPORTS = [
  // This report also shows the declarations that exports derive from, such as the table of error codes.
  { name: "quorate", entry: "index.d.ts", includeForgottenExports: true },
  // `quorate/client` has its own `connect`. Its other exports are those of `quorate`.
  { name: "quorate-client", entry: "client/connect-browser.d.ts", includeForgottenExports: false },
  { name: "quorate-testing", entry: "testing/index.d.ts", includeForgottenExports: false },
];

const isCheck = process.argv.includes("--check");
execFileSync(process.execPath, ["scripts/build.mjs"], { stdio: "inherit" });
const scratch = mkdtempSync(join(tmpdir(), "quorate-api-"));
try {
  for (const { name, entry, includeForgottenExports } of REPORTS) {
    const mainEntryPointFilePath = resolve("dist/types", entry);
    const config = ExtractorConfig.prepare({
      configObjectFullPath: undefined,
      packageJsonFullPath: resolve("package.json"),
      configObject: {
        projectFolder: resolve("."),
        mainEntryPointFilePath,
        newlineKind: "lf",
        compiler: { overrideTsconfig: { extends: "./tsconfig.json", include: [mainEntryPointFilePath] } },
        apiReport: {
          enabled: true,
          reportFileName: name,
          reportFolder: resolve("api"),
          reportTempFolder: scratch,
          includeForgottenExports,
        },
        // `npm run docs` checks the comments and the exports.
        messages: { compilerMessageReporting: { default: { logLevel: ExtractorLogLevel.Error } } },
      },
    });
    const { succeeded } = Extractor.invoke(config, { localBuild: !isCheck });
    if (!succeeded) process.exitCode = 1;
  }
} finally {
  rmSync(scratch, { recursive: true, force: true });
}
if (isCheck && process.exitCode) console.error("If you meant to change the API, run `npm run api` and commit api/.");
