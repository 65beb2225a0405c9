/**
 * What the table of known chains (`fork/known-chains.ts`) adds to a block's call profile.
 *
 * A profile of a chain or fork that is not listed has a marked fingerprint. Its facts therefore end when the listing
 * does, and replicas see from the masters' fingerprints alone whether callers may get portable calls.
 */
import type { Hex } from '#base/lib/bytes.ts'
import type { CallProfile } from './call-profile.ts'

export interface ListedProfile extends CallProfile {
  /** The accounts that the chain refuses as a call's sender or recipient, in lower case. */
  readonly refusedAccounts?: readonly Hex[]
}

const MARK = 'unlisted:'

/** Returns the fingerprint of the same behaviour on a chain or fork that is not listed. */
export function markUnlisted(fingerprint: string): string {
  return MARK + fingerprint
}

/** Returns whether a fingerprint has the mark of `markUnlisted`. */
export function isUnlisted(fingerprint: string): boolean {
  return fingerprint.startsWith(MARK)
}

/** Removes the mark of `markUnlisted`, if a fingerprint has it. */
export function unmarked(fingerprint: string): string {
  return isUnlisted(fingerprint) ? fingerprint.slice(MARK.length) : fingerprint
}
