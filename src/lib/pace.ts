/**
 * Called in each iteration of a loop whose length depends on a request, so that no request blocks its thread.
 * Returns if the loop may continue. Throws if the work has timed out, its caller has left, or it must move to
 * another thread.
 */
export type Pace = () => void

/** For work that is never interrupted. */
export const unpaced: Pace = () => {}
