/** Model checking of the small components that provide guarantees. */
import { CASES } from "./cases.ts";
import { checkAll } from "./check.ts";

checkAll(CASES.filter(({ worlds, long }) => worlds !== undefined && !long));
