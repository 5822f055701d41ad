/** The failure message of every test of a released format. */
export const FROZEN =
  "members, clients and data of an earlier release have these bytes: they stay, and a new format gets a new version. " +
  'Read "Change a format" in CONTRIBUTING.md';
