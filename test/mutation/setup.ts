/** A failed property names the failed expectation, so that the probe can tell it from a crash. */
import { defaultReporter, installGlobalPlugin } from "fast-check";

installGlobalPlugin(defaultReporter({ includeErrorInReport: true }));
