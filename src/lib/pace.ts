/**
 * A cooperative cancellation point. Every loop whose iteration count depends on a request calls it each time,
 * so that no request blocks its thread. It returns if the loop may continue, and throws if the work has timed
 * out, the caller has disconnected, or the work must move to another thread. `long` announces a step that cannot
 * be interrupted and may take long.
 */
export type Pace = (next?: 'long') => void

/** Does nothing. Pass it for work that is never interrupted. */
export const unpaced: Pace = () => {}
