/**
 * Asked at each turn of a loop whose length a request decides, so that no request holds its thread. It returns where the loop may go on, and
 * throws where the work ends here: its time is over, its caller has left, or it is to run in another thread.
 */
export type Pace = () => void

/** For work that is never interrupted. */
export const unpaced: Pace = () => {}
