/**
 * Generates a WebAssembly module with a single function: Keccak-f[1600], with all steps of a round unrolled
 * and the 25 lanes of the state in locals.
 *
 * Hashing takes a tenth of the time to apply a block. The module compiled from Rust hashes at 145 MB/s,
 * because its rounds loop over memory; this one reaches 330 MB/s (Node 24). The binary instructions are
 * emitted directly, because no available compiler produces faster code.
 *
 * Sources: the Keccak reference, version 3.0, chapter 1.2; WebAssembly core specification, chapter 5.
 */

/** Bytes that Keccak-256 absorbs with each permutation. */
export const RATE_BYTES = 136
/** Input begins at this address; the state is at address 0. */
export const INPUT_AT = 256

export interface KeccakExports {
  readonly memory: WebAssembly.Memory
  /** Absorbs `count` blocks (at least one) of {@link RATE_BYTES} each, starting at `at`. */
  absorb(at: number, count: number): void
}

const LANES = 25
/** The round constants fill the end of the memory's only page. */
const PAGE_BYTES = 65_536
const CONSTANTS_AT = PAGE_BYTES - 24 * 8
/** Rounds per loop iteration. Unrolling all 24 would overflow the CPU's instruction cache. */
const ROUNDS_IN_LOOP = 2
const ROUND_CONSTANTS = [
  0x1n, 0x8082n, 0x800000000000808an, 0x8000000080008000n, 0x808bn, 0x80000001n, 0x8000000080008081n, 0x8000000000008009n, 0x8an,
  0x88n, 0x80008009n, 0x8000000an, 0x8000808bn, 0x800000000000008bn, 0x8000000000008089n, 0x8000000000008003n, 0x8000000000008002n,
  0x8000000000000080n, 0x800an, 0x800000008000000an, 0x8000000080008081n, 0x8000000000008080n, 0x80000001n, 0x8000000080008008n,
] // biome-ignore format: one table
/** The rotation of lane x + 5y. */
const ROTATIONS = [
  0, 1, 62, 28, 27, 36, 44, 6, 55, 20, 3, 10, 43, 25, 39, 41, 45, 15, 21, 8, 18, 2, 61, 56, 14,
] // biome-ignore format: one table

const Op = {
  loop: 0x03, end: 0x0b, branchIf: 0x0d, get: 0x20, set: 0x21, tee: 0x22, load64: 0x29, store64: 0x37, const32: 0x41, const64: 0x42,
  add32: 0x6a, sub32: 0x6b, differs32: 0x47, and: 0x83, xor: 0x85, rotateLeft: 0x89,
} as const // biome-ignore format: one table
const NO_RESULT = 0x40
const I32 = 0x7f
const I64 = 0x7e
/** Alignment of 8 bytes, as an exponent of two. */
const ALIGNED_8 = 3

// Locals: the two parameters, the lanes, the lanes after rho and pi, the column parities, and the values that
// theta adds.
const AT = 0
const COUNT = 1
const lane = (i: number): number => 2 + i
const moved = (i: number): number => 2 + LANES + i
const parity = (x: number): number => 2 + 2 * LANES + (x % 5)
const added = (x: number): number => 2 + 2 * LANES + 5 + x
const LOCALS = 2 * LANES + 10
/** The address of the round's constant. */
const ROUND = 2 + LOCALS

/** Returns the binary of the module, whose exports are {@link KeccakExports}. */
export function keccakModule(): Uint8Array {
  const type = [1, 0x60, 2, I32, I32, 0]
  // Give the memory a maximum of one page, because V8 otherwise reserves at least 4 GiB.
  const onePage = [1, 1, 1, 1]
  const exported = [2, ...name('memory'), 2, 0, ...name('absorb'), 0, 0]
  const body = [2, ...unsigned(LOCALS), I64, 1, I32, ...absorb()]

  const constants = new Uint8Array(24 * 8)
  ROUND_CONSTANTS.forEach((value, i) => new DataView(constants.buffer).setBigUint64(8 * i, value, true))
  const data = [1, 0, ...constant(CONSTANTS_AT), Op.end, ...unsigned(constants.length), ...constants]
  const code = [1, ...unsigned(body.length), ...body]

  const magic = [0x00, 0x61, 0x73, 0x6d, 0x01, 0x00, 0x00, 0x00]
  return Uint8Array.from([
    ...magic,
    ...section(1, type),
    ...section(3, [1, 0]),
    ...section(5, onePage),
    ...section(7, exported),
    ...section(10, code),
    ...section(11, data),
  ])
}

/** Returns the instructions of `absorb`. */
function absorb(): number[] {
  const out: number[] = []

  // Load the state into the locals.
  for (let i = 0; i < LANES; i++)
    out.push(...constant(0), Op.load64, ALIGNED_8, ...unsigned(8 * i), Op.set, lane(i))

  // For each block, XOR it into the state.
  out.push(Op.loop, NO_RESULT)
  for (let i = 0; i < RATE_BYTES / 8; i++)
    out.push(Op.get, lane(i), Op.get, AT, Op.load64, 0, ...unsigned(8 * i), Op.xor, Op.set, lane(i))

  // Run the 24 rounds in a loop, in which `ROUND` steps through the round constants.
  out.push(...constant(CONSTANTS_AT), Op.set, ROUND, Op.loop, NO_RESULT)
  for (let i = 0; i < ROUNDS_IN_LOOP; i++) out.push(...round(i))
  out.push(Op.get, ROUND, ...constant(8 * ROUNDS_IN_LOOP), Op.add32, Op.tee, ROUND)
  out.push(...constant(PAGE_BYTES), Op.differs32, Op.branchIf, 0, Op.end)

  // Advance to the next block, and repeat until `COUNT` is zero.
  out.push(Op.get, AT, ...constant(RATE_BYTES), Op.add32, Op.set, AT)
  out.push(Op.get, COUNT, ...constant(1), Op.sub32, Op.tee, COUNT, Op.branchIf, 0, Op.end)

  // Store the state.
  for (let i = 0; i < LANES; i++)
    out.push(...constant(0), Op.get, lane(i), Op.store64, ALIGNED_8, ...unsigned(8 * i))
  out.push(Op.end)
  return out
}

/** Returns the instructions of one round. @param inLoop the round's index within an iteration of the loop */
function round(inLoop: number): number[] {
  const out: number[] = []
  const rotated = (by: number): number[] =>
    by === 0 ? [] : [Op.const64, ...signed(BigInt(by)), Op.rotateLeft]

  // theta
  for (let x = 0; x < 5; x++) {
    out.push(Op.get, lane(x))
    for (let y = 1; y < 5; y++) out.push(Op.get, lane(x + 5 * y), Op.xor)
    out.push(Op.set, parity(x))
  }
  for (let x = 0; x < 5; x++)
    out.push(Op.get, parity(x + 4), Op.get, parity(x + 1), ...rotated(1), Op.xor, Op.set, added(x))

  // theta's end, rho and pi
  for (let y = 0; y < 5; y++)
    for (let x = 0; x < 5; x++) {
      out.push(Op.get, lane(x + 5 * y), Op.get, added(x), Op.xor, ...rotated(ROTATIONS[x + 5 * y] as number))
      out.push(Op.set, moved(y + 5 * ((2 * x + 3 * y) % 5)))
    }

  // chi and iota
  const allOnes = [Op.const64, ...signed(-1n)]
  for (let y = 0; y < 5; y++)
    for (let x = 0; x < 5; x++) {
      const at = (i: number): number => moved((i % 5) + 5 * y)
      out.push(Op.get, at(x), Op.get, at(x + 1), ...allOnes, Op.xor, Op.get, at(x + 2), Op.and, Op.xor)
      if (x + y === 0) out.push(Op.get, ROUND, Op.load64, ALIGNED_8, ...unsigned(8 * inLoop), Op.xor)
      out.push(Op.set, lane(x + 5 * y))
    }
  return out
}

function constant(value: number): number[] {
  return [Op.const32, ...signed(BigInt(value))]
}

function section(id: number, bytes: readonly number[]): number[] {
  return [id, ...unsigned(bytes.length), ...bytes]
}

function name(text: string): number[] {
  return [text.length, ...Array.from(text, (char) => char.charCodeAt(0))]
}

/** Encodes a number as unsigned LEB128. */
function unsigned(value: number): number[] {
  const out: number[] = []
  let left = value
  for (; left > 0x7f; left >>>= 7) out.push((left & 0x7f) | 0x80)
  out.push(left)
  return out
}

/** Encodes a number as signed LEB128. */
function signed(value: bigint): number[] {
  const out: number[] = []
  for (let left = value; ; left >>= 7n) {
    const byte = Number(left & 0x7fn)
    const rest = left >> 7n
    const isLast = (rest === 0n && (byte & 0x40) === 0) || (rest === -1n && (byte & 0x40) !== 0)
    out.push(isLast ? byte : byte | 0x80)
    if (isLast) return out
  }
}
