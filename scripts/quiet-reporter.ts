import { DefaultReporter, type TestModule } from "vitest/node";

/**
 * vitest's default reporter, without the lines for the files that pass. Its own `minimal` reporter would also hide what
 * passing tests print.
 */
export default class QuietReporter extends DefaultReporter {
  protected override printTestModule(file: TestModule): void {
    if (file.state() === "failed") super.printTestModule(file);
  }
}
