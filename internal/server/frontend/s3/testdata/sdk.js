// This program uses a bucket, whose prefix public/ anyone may read, with the defaults of both JavaScript SDKs.
const assert = require("node:assert/strict");
const S3v2 = require("aws-sdk/clients/s3");
const { S3, GetObjectCommand, PutObjectCommand } = require("@aws-sdk/client-s3");
const { Upload } = require("@aws-sdk/lib-storage");
const { createPresignedPost } = require("@aws-sdk/s3-presigned-post");
const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");

const [endpoint, Bucket] = process.argv.slice(2);
const object = { Bucket, Key: "a b/ü+%~(1).txt" };
const upload = { ...object, ContentType: "a/b", ACL: "private", Metadata: { m: "x y" } };
const publicUpload = (size) => ({ Bucket, Key: "public/k", ACL: "public-read", Body: "x".repeat(size) });

async function send(url, options) {
  assert.equal(new URL(url).origin, endpoint);
  const answer = await fetch(url, { ...options, signal: AbortSignal.timeout(60_000) });
  const text = await answer.text();
  assert(answer.ok, `${url}: ${text}`);
  return { text, headers: answer.headers };
}

async function usePresigned(put, get, form) {
  await send(put, { method: "PUT", body: "put", headers: { "Content-Type": "a/b" } });
  const { text, headers } = await send(get);
  assert.deepEqual([text, headers.get("Content-Type"), headers.get("x-amz-meta-m")], ["put", "a/b", "x y"]);
  const body = new FormData();
  for (const [name, value] of Object.entries(form.fields)) body.append(name, value);
  body.append("file", new Blob(["form"]));
  await send(form.url, { method: "POST", body });
  assert.equal((await send(get)).text, "form");
}

async function version2(options) {
  const s3 = new S3v2({ endpoint, s3ForcePathStyle: true, ...options });
  const form = s3.createPresignedPost({ Bucket, Fields: { key: object.Key } });
  await usePresigned(s3.getSignedUrl("putObject", { ...upload, CacheControl: "no-cache" }), s3.getSignedUrl("getObject", object), form);
  assert.equal((await send((await s3.upload(publicUpload(10)).promise()).Location)).text.length, 10);
  assert.equal((await s3.getObjectAcl(object).promise()).Owner.ID, "alice");
}

async function version3() {
  const client = new S3({ endpoint, forcePathStyle: true });
  const put = await getSignedUrl(client, new PutObjectCommand(upload));
  await usePresigned(put, await getSignedUrl(client, new GetObjectCommand(object)), await createPresignedPost(client, object));
  for (const size of [10, 6 << 20]) {
    const { Location } = await new Upload({ client, params: publicUpload(size) }).done();
    assert.equal((await send(Location)).text.length, size);
  }
  assert.equal((await client.getObjectAcl(object)).Grants[0].Grantee.Type, "CanonicalUser");
}

(async () => {
  for (const options of [{}, { signatureVersion: "v4" }, { signatureVersion: "s3" }]) await version2(options);
  await version3();
})();
