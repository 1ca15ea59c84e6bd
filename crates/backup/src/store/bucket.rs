//! A bucket in which `PutMode::Create` works even without conditional writes.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use futures::stream::BoxStream;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result,
};
use rivven_bucket::is_not_implemented;

#[derive(Debug)]
pub(super) struct Bucket {
    inner: Arc<dyn ObjectStore>,
    refuses_conditions: AtomicBool,
}

impl Bucket {
    pub fn new(inner: Arc<dyn ObjectStore>) -> Self {
        Self {
            inner,
            refuses_conditions: AtomicBool::new(false),
        }
    }

    async fn ensure_absent(&self, path: &Path) -> Result<()> {
        match self.inner.head(path).await {
            Ok(_) => Err(Error::AlreadyExists {
                path: path.to_string(),
                source: "the file exists".into(),
            }),
            Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

#[async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        mut options: PutOptions,
    ) -> Result<PutResult> {
        if options.mode != PutMode::Create {
            return self.inner.put_opts(path, payload, options).await;
        }
        if !self.refuses_conditions.load(Ordering::Relaxed) {
            // Some stores ignore the condition and overwrite.
            match self.ensure_absent(path).await {
                // S3 denies that a file is missing to those who may not list the whole bucket.
                Ok(()) | Err(Error::PermissionDenied { .. }) => {}
                Err(error) => return Err(error),
            }
            match self
                .inner
                .put_opts(path, payload.clone(), options.clone())
                .await
            {
                Err(error) if is_not_implemented(&error) => {
                    self.refuses_conditions.store(true, Ordering::Relaxed);
                }
                outcome => return outcome,
            }
        }
        // Two writers can both pass this check. Such a store offers nothing to prevent that.
        self.ensure_absent(path).await?;
        options.mode = PutMode::Overwrite;
        self.inner.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.inner.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.inner.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inner.list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inner.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.inner, f)
    }
}
