/** The only import of the protobuf runtime, apart from the generated types. */
export { create, fromBinary, toBinary } from '@bufbuild/protobuf'
