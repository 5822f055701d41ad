/** A failed property names the failed expectation, so that the probe can tell it from a crash. */
import { configureGlobal } from "fast-check";

configureGlobal({ includeErrorInReport: true });
