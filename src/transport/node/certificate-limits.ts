/**
 * Limits for the other side's chain of certificates. OpenSSL parses and verifies a whole chain in one turn of the event
 * loop, also an untrusted one, and the size of the chain does not bound that work. Real chains stay far below these limits.
 */

/** Each certificate costs a signature check, with a key of the sender's choice. */
const CERTIFICATES_MAX = 10;
/** The bytes of all name constraints. Each constraint is compared with each name. */
const NAME_CONSTRAINTS_BYTES_MAX = 2 << 10;

/** The start of the object identifiers under `id-fieldType`. Only a curve that is not named has one. */
const FIELD_TYPE = Buffer.from("2a8648ce3d01", "hex");
const NAME_CONSTRAINTS = Buffer.from("551d1e", "hex");
const CRL_DISTRIBUTION_POINTS = Buffer.from("551d1f", "hex");
const OCTET_STRING = 4;
const EXTENSIONS = 0xa3;
const TAG_NUMBER = 0x1f;

interface Element {
  readonly tag: number;
  readonly content: Buffer;
}

/** Returns why the body of a Certificate message (RFC 8446, section 4.4.2; RFC 5246, section 7.4.2) is rejected, if it is. */
export function checkChain(message: Buffer, isTls13: boolean): string | undefined {
  // RFC 5480, section 2.1.1. OpenSSL would not trust such a certificate either.
  if (message.includes(FIELD_TYPE)) return "a certificate does not use a named curve";
  let [certificates, constraintBytes] = [0, 0];
  try {
    for (let at = 3 + (isTls13 ? 1 + message.readUInt8(0) : 0); at < message.length; ) {
      if (++certificates > CERTIFICATES_MAX) return `the chain has more than ${CERTIFICATES_MAX} certificates`;
      const end = at + 3 + message.readUIntBE(at, 3);
      for (const [id, value] of extensionsOf(message.subarray(at + 3, end))) {
        if (id.equals(NAME_CONSTRAINTS)) constraintBytes += value.length;
        if (id.equals(CRL_DISTRIBUTION_POINTS) && hasRelativeName(value))
          return "a CRL distribution point does not have a full name";
      }
      at = isTls13 ? end + 2 + message.readUInt16BE(end) : end;
    }
  } catch {
    return "a certificate is not encoded in DER";
  }
  if (constraintBytes <= NAME_CONSTRAINTS_BYTES_MAX) return undefined;
  return `the chain has more than ${NAME_CONSTRAINTS_BYTES_MAX} bytes of name constraints`;
}

/** The object identifier and the value of each extension (RFC 5280, section 4.1). */
function extensionsOf(certificate: Buffer): (readonly [Buffer, Buffer])[] {
  const [toBeSigned] = childrenOf(elementsOf(certificate)[0]!);
  const wrappers = childrenOf(toBeSigned!).filter(({ tag }) => tag === EXTENSIONS);
  return wrappers
    .flatMap(childrenOf)
    .flatMap(childrenOf)
    .map((extension) => {
      const fields = childrenOf(extension);
      const { tag, content } = fields.at(-1)!;
      if (tag !== OCTET_STRING) throw new RangeError("not DER");
      return [fields[0]!.content, content];
    });
}

/** RFC 5280 advises against such names (section 4.2.1.13). */
function hasRelativeName(value: Buffer): boolean {
  const fields = elementsOf(value).flatMap(childrenOf).flatMap(childrenOf);
  const names = fields.filter(({ tag }) => (tag & TAG_NUMBER) === 0).flatMap(childrenOf);
  return names.some(({ tag }) => (tag & TAG_NUMBER) !== 0);
}

const childrenOf = ({ content }: Element): Element[] => elementsOf(content);

/** Throws for the other forms of tags and lengths. OpenSSL accepts them, so they could hide an extension from these checks. */
function elementsOf(bytes: Buffer): Element[] {
  const elements: Element[] = [];
  for (let at = 0; at < bytes.length; ) {
    const [tag, first] = [bytes.readUInt8(at), bytes.readUInt8(at + 1)];
    const lengthBytes = first < 0x80 ? 0 : first - 0x80;
    const start = at + 2 + lengthBytes;
    at = start + (lengthBytes === 0 ? first : bytes.readUIntBE(at + 2, lengthBytes));
    if (first === 0x80 || (tag & TAG_NUMBER) === TAG_NUMBER || at > bytes.length) throw new RangeError("not DER");
    elements.push({ tag, content: bytes.subarray(start, at) });
  }
  return elements;
}
