/** The longest delay of one timer: 24 days. Node.js and browsers fire a timer with a longer delay at once. */
export const MAX_TIMER_MS: number = 2 ** 31 - 1;
