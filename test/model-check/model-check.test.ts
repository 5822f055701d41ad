/** Every order of events on the small parts that make promises. */
import { CASES } from "./cases.ts";
import { checkAll } from "./check.ts";

checkAll(CASES.filter(({ worlds, long }) => worlds !== undefined && !long));
