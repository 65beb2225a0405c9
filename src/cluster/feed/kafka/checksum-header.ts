/** The header of a Kafka record that holds the CRC-32C of its value. */
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import type { LogRecord } from '#base/io/record-log/record-log.ts'
import { Fault } from '#base/lib/fault.ts'
import type { KafkaRecord, KafkaValue } from './partition.ts'

const CHECKSUM_BYTES = 4
const CHECKSUM = Buffer.from('crc32c')

/** Adds the header to a value. */
export function withChecksum(value: Uint8Array): KafkaValue {
  const header = Buffer.alloc(CHECKSUM_BYTES)
  header.writeUInt32BE(checksum(value))
  return { value, headers: new Map([[CHECKSUM, header]]) }
}

/** Verifies a record's checksum. @throws Fault feed/damaged */
export function verifyChecksum({ position, value, headers }: KafkaRecord): LogRecord {
  const found = headers.find(([name]) => name?.equals(CHECKSUM))?.[1]
  if (found === undefined || found === null || found.length !== CHECKSUM_BYTES)
    throw new Fault('feed/damaged', `the record at position ${position} was not written by a master`, {
      position,
    })
  if (found.readUInt32BE() !== checksum(value))
    throw new Fault('feed/damaged', `the record at position ${position} does not match its checksum`, {
      position,
    })
  return { position, bytes: value }
}
