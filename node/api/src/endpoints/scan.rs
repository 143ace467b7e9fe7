//! `/api/v1/scan`: the vulnerabilities of images, and exceptions from the gates that refuse them.

use super::catalog::readable;
use super::gates::{is_observer, listed, prefixes_of};
use super::shared::{
    AFTER, BAD_ACCESS, DRY_RUN, ENTRIES, IF_MATCH, IF_REVISION, IMAGE, NO_SUCH_IMAGE, PREFIX, PREFIX_BELOW,
    PREFIX_PATTERN, SETTINGS_CHANGED,
};
use crate::endpoint::ParameterKind::{Flag, Matching, NameMatching, TextUpTo};
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AgedReply, AnyEndpoint, ApiParameter, ApiRefusal,
    EndpointSubject, RevisedReply, StreamReply, SubjectScope, one_of,
};
use crate::errors::ApiError;
use crate::protocol::headers;
use crate::protocol::query::Query;
use axum::body::Body;
use http::Method;
use portolan_registry::scanning::{
    ExceptionName, ExceptionReport, ExceptionRequest, ExceptionsReport, ScanEdit, ScanQuery, ScanReport,
    ScanSearchReport, ScanningReport, ScanningRequest, SearchScope,
};
use portolan_registry::{ImageRef, Readable, RepoPrefix};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[
    &READ_SCANNING,
    &ENABLE_SCANNING,
    &DISABLE_SCANNING,
    &READ_SCAN,
    &READ_SBOM,
    &RUN_SCAN,
    &FIND_IMAGES,
    &LIST_EXCEPTIONS,
    &SET_EXCEPTION,
    &REMOVE_EXCEPTION,
];

/// Each result may list many tags and packages.
const MAX_RESULTS: usize = 1_000;
const UNCOUNTED: ApiParameter =
    ApiParameter::new("uncounted", Flag, "true: count no images, which saves a pass over all.");
const ID_PATTERN: &str = "^[A-Za-z0-9_.:-]{1,128}$";

const PLATFORM: ApiParameter =
    ApiParameter::new("platform", TextUpTo(64), "Only this platform of an index.").example("linux/amd64");
const CVE: ApiParameter =
    ApiParameter::new("cve", Matching(ID_PATTERN), "A vulnerability. Give this or package.").example("CVE-2021-44228");
const PACKAGE: ApiParameter = ApiParameter::new(
    "package",
    TextUpTo(256),
    "NAME or NAME@VERSION of a package or of its source package, in which * stands for any text.",
);
const ID: ApiParameter =
    ApiParameter::new("id", Matching(ID_PATTERN), "The vulnerability.").required().example("CVE-2021-44228");
const ONLY: ApiParameter =
    ApiParameter::new("only", NameMatching(PREFIX_PATTERN), "Only the repositories below this longer prefix.");
const NO_SCAN: ApiRefusal = ApiRefusal(
    404,
    "NoScan",
    "The exception or the SBOM does not exist (SCAN_UNFIT), or the image (NAME_UNKNOWN or MANIFEST_UNKNOWN).",
);
const SCAN_CONFLICT: ApiRefusal = ApiRefusal(
    409,
    "ScanConflict",
    "A tag names no database, or the cluster does not scan the image (SCAN_UNFIT), or an upgrade is not finished \
     (NODE_UNFIT).",
);

pub const READ_SCANNING: AdminEndpoint<AgedReply<ScanningReport>> =
    AdminRoute::new(&Method::GET, "scan", "getScanning", AdminRight::LISTERS)
        .summary("Read the state of scanning, and count the images that the client may read.")
        .takes(&[UNCOUNTED])
        .returns(&[(200, "The state, also while scanning is not enabled.")])
        .refuses(&[BAD_ACCESS])
        .expensive()
        .handled_by(|call, (), ()| Box::pin(read_scanning(call)));

pub const ENABLE_SCANNING: AdminEndpoint<RevisedReply<ScanningReport>, ScanningRequest> =
    AdminRoute::new(&Method::PUT, "scan", "enableScanning", AdminRight::OPERATORS)
        .summary("Enable scanning, or replace its settings. Failed scans are repeated.")
        .takes(&[IF_REVISION])
        .accepts("ScanningWanted")
        .returns(&[(200, "The state.")])
        .refuses(&[BAD_ACCESS, SCAN_CONFLICT, SETTINGS_CHANGED])
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                let report = call.registry.scans.set(Some(&wanted), edit(&call)?).await?;
                let (java, exclude) = (wanted.java_database.unwrap_or_default(), wanted.exclude.join(","));
                call.detail.add(&[("database", &wanted.database), ("java_database", &java), ("exclude", &exclude)]);
                Ok(RevisedReply(report.revision, report))
            })
        });

pub const DISABLE_SCANNING: AdminEndpoint<ScanningReport> =
    AdminRoute::new(&Method::DELETE, "scan", "disableScanning", AdminRight::OPERATORS)
        .summary("Disable scanning. Reports and SBOMs stay.")
        .takes(&[DRY_RUN, IF_MATCH])
        .returns(&[(200, "The state.")])
        .refuses(&[BAD_ACCESS, SCAN_CONFLICT, SETTINGS_CHANGED])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.scans.set(None, edit(&call)?).await?) }));

pub const READ_SCAN: AdminEndpoint<AgedReply<ScanReport>, (), ImageRef> =
    AdminRoute::new(&Method::GET, "scan/report", "getScanReport", AdminRight::READERS)
        .summary("Read the vulnerabilities of an image.")
        .takes(&[IMAGE, PLATFORM])
        .returns(&[(200, "The report, also if the scan is pending or has failed.")])
        .refuses(&[BAD_ACCESS, NO_SUCH_IMAGE])
        .expensive()
        .handled_by(|call, image, ()| {
            Box::pin(async move {
                let (report, stale) = call.registry.scans.report(&image, given(&call.query, "platform")).await?;
                Ok(AgedReply::new(&report, stale))
            })
        });

pub const READ_SBOM: AdminEndpoint<StreamReply, (), ImageRef> =
    AdminRoute::new(&Method::GET, "scan/sbom", "getScanSbom", AdminRight::READERS)
        .summary("Download the SBOM that the cluster has made of an image, or of one of its platforms.")
        .takes(&[IMAGE, PLATFORM])
        .returns(&[(200, "The SBOM in the JSON format of CycloneDX.")])
        .refuses(&[BAD_ACCESS, NO_SCAN])
        .expensive()
        .handled_by(|call, image, ()| {
            Box::pin(async move {
                let blob = call.registry.scans.sbom(&image, given(&call.query, "platform")).await?;
                Ok(StreamReply(Body::from_stream(
                    call.registry.pulls.blob_open(&image.repo, &blob, None).await?.stream,
                )))
            })
        });

pub const RUN_SCAN: AdminEndpoint<ScanReport, (), ImageRef> =
    AdminRoute::new(&Method::POST, "scan/run", "runScan", AdminRight::MAINTAINERS)
        .summary("Read the layers of an image again, and replace its SBOM. Does not wait.")
        .takes(&[IMAGE])
        .returns(&[(200, "The report until then.")])
        .refuses(&[BAD_ACCESS, NO_SUCH_IMAGE, SCAN_CONFLICT])
        .handled_by(|call, image, ()| Box::pin(async move { Ok(call.registry.scans.run(&image).await?) }));

pub const FIND_IMAGES: AdminEndpoint<AgedReply<ScanSearchReport>> =
    AdminRoute::new(&Method::GET, "scan/find", "findScannedImages", AdminRight::LISTERS)
        .summary("Find the images with a vulnerability or a package, among those that the client may pull.")
        .takes(&[CVE, PACKAGE, PREFIX_BELOW, ENTRIES, AFTER])
        .returns(&[(200, "A page of up to 1,000 images. Exceptions hide none.")])
        .refuses(&[BAD_ACCESS])
        .expensive()
        .handled_by(|call, (), ()| Box::pin(find(call)));

pub const LIST_EXCEPTIONS: AdminEndpoint<AgedReply<ExceptionsReport>> =
    AdminRoute::new(&Method::GET, "scan/exceptions", "listScanExceptions", AdminRight::LISTERS)
        .summary("List the exceptions of the repositories that the client may read.")
        .takes(&[PREFIX_BELOW])
        .returns(&[(200, "The exceptions at, above and below the prefix.")])
        .refuses(&[BAD_ACCESS])
        .expensive()
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                let (report, stale) = call.registry.scans.exceptions.list(&listed(&call)?).await?;
                Ok(AgedReply::new(&report, stale))
            })
        });

pub const SET_EXCEPTION: AdminEndpoint<RevisedReply<ExceptionReport>, ExceptionRequest, ExceptionName> =
    AdminRoute::new(&Method::PUT, "scan/exceptions", "setScanException", AdminRight::MAINTAINERS)
        .summary("Let the gates at and below a prefix tolerate a vulnerability for a while.")
        .takes(&[PREFIX, ID, ONLY, IF_MATCH])
        .accepts("ScanExceptionWanted")
        .returns(&[(200, "The exception.")])
        .refuses(&[BAD_ACCESS, SCAN_CONFLICT, SETTINGS_CHANGED])
        .handled_by(|call, name, wanted| {
            Box::pin(async move {
                let report = call.registry.scans.exceptions.set(name, wanted, edit(&call)?).await?;
                audit(&call, &report);
                Ok(RevisedReply(report.revision, report))
            })
        });

pub const REMOVE_EXCEPTION: AdminEndpoint<ExceptionReport, (), ExceptionName> =
    AdminRoute::new(&Method::DELETE, "scan/exceptions", "removeScanException", AdminRight::MAINTAINERS)
        .summary("Remove an exception.")
        .takes(&[PREFIX, ID, ONLY, DRY_RUN, IF_MATCH])
        .returns(&[(200, "The removed exception.")])
        .refuses(&[BAD_ACCESS, NO_SCAN, SCAN_CONFLICT, SETTINGS_CHANGED])
        .handled_by(|call, name, ()| {
            Box::pin(async move {
                let report = call.registry.scans.exceptions.remove(name, edit(&call)?).await?;
                audit(&call, &report);
                Ok(report)
            })
        });

impl EndpointSubject for ExceptionName {
    fn of_query(query: &Query) -> Result<Self, ApiError> {
        let prefix = RepoPrefix::of_query(query)?;
        let id = query.get("id").ok_or_else(|| ApiError::missing("id", "give a vulnerability"))?.to_owned();
        let only = given(query, "only").map_or_else(|| Ok(prefix.clone()), RepoPrefix::parse)?;
        Ok(Self { prefix, id, only })
    }

    fn scope(&self) -> SubjectScope {
        self.prefix.scope()
    }
}

async fn read_scanning(call: AdminCall) -> Result<AgedReply<ScanningReport>, ApiError> {
    let observes = is_observer(&call)?;
    let counted = scope(&call, if observes { Readable::All } else { readable(&call)? })?;
    let (mut report, stale) = call.registry.scans.status((!call.flag("uncounted")?).then_some(counted)).await?;
    // They name repositories, nodes and their folders.
    if !observes {
        (report.settings, report.nodes, report.warnings) = (None, Vec::new(), Vec::new());
    }
    Ok(AgedReply::new(&report, stale))
}

async fn find(call: AdminCall) -> Result<AgedReply<ScanSearchReport>, ApiError> {
    let wanted = match (given(&call.query, "cve"), given(&call.query, "package")) {
        (Some(id), None) => ScanQuery::vulnerability(id)?,
        (None, Some(package)) => ScanQuery::package(package)?,
        _ => return Err(one_of("cve or package")),
    };
    let page = (call.after(), call.page_size()?.clamp(1, MAX_RESULTS));
    let (report, stale) = call.registry.scans.find(wanted, scope(&call, readable(&call)?)?, page).await?;
    Ok(AgedReply::new(&report, stale))
}

fn scope(call: &AdminCall, readable: Readable) -> Result<SearchScope, ApiError> {
    let readable = prefixes_of(readable);
    Ok(SearchScope { prefix: RepoPrefix::parse(call.query.get("prefix").unwrap_or_default())?, readable })
}

fn given<'q>(query: &'q Query, key: &str) -> Option<&'q str> {
    query.get(key).filter(|value| !value.is_empty())
}

fn edit(call: &AdminCall) -> Result<ScanEdit, ApiError> {
    let expected = headers::revision_condition(&call.parts.headers);
    Ok(ScanEdit { by: call.by(), expected, is_dry_run: call.is_dry_run()? })
}

fn audit(call: &AdminCall, exception: &ExceptionReport) {
    let only = exception.only.as_deref().unwrap_or(&exception.prefix);
    call.detail.add(&[
        ("id", &exception.id),
        ("only", only),
        ("until", &exception.until),
        ("reason", &exception.reason),
    ]);
}
