/**
 * The versions of all wire and record formats. From 0.3.0 on, a release that changes a format increments its number here and
 * still supports the previous version, so the processes of a cluster can be upgraded in any order
 * (docs/operations/upgrade.md).
 */

/** An inclusive range of versions. */
export interface Versions {
  readonly from: number
  readonly to: number
}

/**
 * The newest version of each format. The rolling upgrade test raises these numbers in a copy of the source.
 */
const NEWEST = {
  handshake: 1,
  link: 9,
  state: 1,
  control: 1,
  gossip: 2,
  headSwitch: 1,
  status: 1,
  feedHost: 1,
  feedRecord: 3,
}

/**
 * The handshake version that a caller sends. It does not know the server's versions yet, so it uses the one
 * before its newest, which a server of the previous release accepts. A caller of the previous release does
 * the same, so a server accepts the newest three versions rather than two.
 */
export const HELLO_VERSION = newestTwo('handshake').from
export const HANDSHAKE_VERSIONS: Versions = {
  from: Math.max(1, NEWEST.handshake - 2),
  to: NEWEST.handshake,
}
/**
 * The supported link versions. They begin at 9, because only release 0.2.0 and older builds use versions 1 to
 * 8.
 */
export const LINK_VERSIONS: Versions = { from: Math.max(9, NEWEST.link - 1), to: NEWEST.link }
export const STATE_VERSIONS = newestTwo('state')
export const CONTROL_VERSIONS = newestTwo('control')
export const GOSSIP_VERSIONS = newestTwo('gossip')
export const HEAD_SWITCH_VERSIONS = newestTwo('headSwitch')
export const STATUS_VERSIONS = newestTwo('status')
export const FEED_HOST_VERSIONS = newestTwo('feedHost')
/**
 * The versions of feed records that this release reads. Records stay on a feed for years, so every release
 * reads all versions since the first release's. Only development builds wrote version 1.
 */
export const RECORD_VERSIONS_READ: Versions = { from: 2, to: NEWEST.feedRecord }
/**
 * The versions of feed records that this release can write. A master writes the version that its feed has
 * (docs/operations/upgrade.md).
 */
export const RECORD_VERSIONS_WRITTEN: Versions = {
  from: Math.max(RECORD_VERSIONS_READ.from, NEWEST.feedRecord - 1),
  to: NEWEST.feedRecord,
}

/**
 * The version of feed records from which replicas seal their state history. Its records are encoded like those of
 * version 2. It keeps release 0.4.0 out of the cluster, because that would neither read nor keep sealed segments.
 */
export const SEALING_RECORD_VERSION = 3

function newestTwo(format: keyof typeof NEWEST): Versions {
  return { from: Math.max(1, NEWEST[format] - 1), to: NEWEST[format] }
}

/** Returns true if `version` is in the inclusive range. */
export function isWithin(version: number, { from, to }: Versions): boolean {
  return version >= from && version <= to
}

/** Formats a version range for messages, as `7` or `6–7`. */
export function rangeText({ from, to }: Versions): string {
  return from === to ? `${to}` : `${from}–${to}`
}
