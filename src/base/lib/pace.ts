/**
 * A cooperative cancellation point. Every loop whose iteration count depends on a request calls it each time.
 * It returns if the loop may continue, and throws if the work has timed out or the caller has disconnected.
 *
 * Pass `long` before a step that cannot be interrupted and may take long. A thread that serves sockets then
 * offloads the work to another thread instead of running that step.
 */
export type Pace = (next?: 'long') => void

/** Does nothing. Pass it for work that is never interrupted. */
export const unpaced: Pace = () => {}
