/** File operations that may fail without harm, such as saving a hint on a full disk. */

/** Runs a file operation, and returns undefined if one of its system calls fails. */
export function ifPossible<T>(operation: () => T): T | undefined {
  try {
    return operation()
  } catch (error) {
    if ((error as NodeJS.ErrnoException).syscall === undefined) throw error
    return undefined
  }
}
