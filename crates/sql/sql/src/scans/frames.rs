//! Works around DataFusion's CSV and JSON readers, which stop after the first zstd, bzip2 or xz frame of a stream from an object store.
//!
//! Contract: the readers get a compressed file already decompressed by `unpack`, and treat it as uncompressed.

use std::{fmt, sync::Arc};

use async_trait::async_trait;
use datafusion::{
    common::tree_node::TreeNodeRecursion,
    datasource::{
        file_format::file_compression_type::FileCompressionType,
        physical_plan::{FileOpener, FileScanConfig, FileSource},
        table_schema::TableSchema,
    },
    error::Result,
    object_store::{
        self, CopyOptions, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
        ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, path::Path,
    },
    physical_expr::{PhysicalExpr, projection::ProjectionExprs},
    physical_plan::{DisplayFormatType, metrics::ExecutionPlanMetricsSet},
};
use futures_util::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream::BoxStream};

use crate::unpack::decompress;

/// Returns a scan that decompresses every frame, or `None` if the files are not compressed. The new scan accepts no further pushdown.
pub(super) fn with_multiframe_decompression(scan: &FileScanConfig) -> Option<FileScanConfig> {
    scan.file_compression_type.is_compressed().then(|| {
        let mut scan = scan.clone();
        scan.file_source = Arc::new(DecompressingSource(scan.file_source));
        scan
    })
}

struct DecompressingSource(Arc<dyn FileSource>);

impl FileSource for DecompressingSource {
    fn create_file_opener(
        &self,
        store: Arc<dyn ObjectStore>,
        scan: &FileScanConfig,
        partition: usize,
    ) -> Result<Arc<dyn FileOpener>> {
        let mut scan = scan.clone();
        scan.file_compression_type = FileCompressionType::UNCOMPRESSED;
        self.0.create_file_opener(Arc::new(DecompressingStore(store)), &scan, partition)
    }

    fn table_schema(&self) -> &TableSchema {
        self.0.table_schema()
    }

    fn with_batch_size(&self, rows: usize) -> Arc<dyn FileSource> {
        Arc::new(Self(self.0.with_batch_size(rows)))
    }

    fn projection(&self) -> Option<&ProjectionExprs> {
        self.0.projection()
    }

    fn metrics(&self) -> &ExecutionPlanMetricsSet {
        self.0.metrics()
    }

    fn file_type(&self) -> &str {
        self.0.file_type()
    }

    fn fmt_extra(&self, form: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt_extra(form, f)
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.0.apply_expressions(visit)
    }
}

/// An object store whose gets return decompressed bytes. Use it only to read entire files: sizes and ranges still refer to the compressed
/// bytes.
#[derive(Debug)]
struct DecompressingStore(Arc<dyn ObjectStore>);

impl fmt::Display for DecompressingStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for DecompressingStore {
    async fn get_opts(&self, path: &Path, options: GetOptions) -> object_store::Result<GetResult> {
        let packed = self.0.get_opts(path, options).await?;
        let chunks = decompress(path.to_string(), packed.payload).try_flatten_stream();
        let bytes =
            chunks.map_err(|error| object_store::Error::Generic { store: "file", source: error.into() });
        Ok(GetResult { payload: GetResultPayload::Stream(bytes.fuse().boxed()), ..packed })
    }

    async fn put_opts(
        &self,
        path: &Path,
        bytes: PutPayload,
        options: PutOptions,
    ) -> object_store::Result<PutResult> {
        self.0.put_opts(path, bytes, options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> object_store::Result<Box<dyn MultipartUpload>> {
        self.0.put_multipart_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, object_store::Result<Path>>,
    ) -> BoxStream<'static, object_store::Result<Path>> {
        self.0.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        self.0.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> object_store::Result<ListResult> {
        self.0.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> object_store::Result<()> {
        self.0.copy_opts(from, to, options).await
    }
}
