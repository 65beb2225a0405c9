/**
 * The versions of all bytes that leave a process. A release that changes a format raises its number here by one. It still speaks the version
 * before, so the processes of a cluster are upgraded in any order (docs/upgrading.md).
 */

/** Both versions and all between them. */
export interface Versions {
  readonly from: number
  readonly to: number
}

/** The newest version of each format. The rolling upgrade test raises these numbers in a copy of the source. */
const NEWEST = {
  handshake: 1,
  link: 1,
  state: 1,
  control: 1,
  overlay: 1,
  flip: 1,
  feedHost: 1,
  feedRecord: 1,
}

/**
 * A caller greets before it knows which versions the host reads. So it greets in the version before its newest, which a host of the release
 * before reads. A caller of the release before does the same, so a host reads the newest three versions and not two.
 */
export const GREETING_VERSION = newestTwo('handshake').from
export const HANDSHAKE_VERSIONS: Versions = {
  from: Math.max(1, NEWEST.handshake - 2),
  to: NEWEST.handshake,
}
export const LINK_VERSIONS = newestTwo('link')
export const STATE_VERSIONS = newestTwo('state')
export const CONTROL_VERSIONS = newestTwo('control')
export const OVERLAY_VERSIONS = newestTwo('overlay')
export const FLIP_VERSIONS = newestTwo('flip')
export const FEED_HOST_VERSIONS = newestTwo('feedHost')
/** Records stay on a feed for years, so every release reads all versions since the first. */
export const RECORD_VERSIONS_READ: Versions = { from: 1, to: NEWEST.feedRecord }
/** A master writes the version that its feed has (docs/upgrading.md). */
export const RECORD_VERSIONS_WRITTEN = newestTwo('feedRecord')

function newestTwo(format: keyof typeof NEWEST): Versions {
  return { from: Math.max(1, NEWEST[format] - 1), to: NEWEST[format] }
}

export function isWithin(version: number, { from, to }: Versions): boolean {
  return version >= from && version <= to
}

export function rangeText({ from, to }: Versions): string {
  return from === to ? `${to}` : `${from}–${to}`
}
