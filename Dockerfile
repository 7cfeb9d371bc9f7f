# The server in an image:
#
#   docker build --tag loki-py .
#   docker run --publish 127.0.0.1:3100:3100 --volume logs:/var/loki-py loki-py
#
# It has the extras azure, gcs, login and redis. Add others with --build-arg EXTRAS=lake,mcp.
#
# Every package from the package index is pinned with its hash in the two lock files.
# Packages are downloaded and verified first, and then installed without the index.

ARG PYTHON_IMAGE=python:3.14.8-slim-trixie

FROM ${PYTHON_IMAGE} AS build

ENV PIP_DISABLE_PIP_VERSION_CHECK=1 \
    PIP_NO_CACHE_DIR=1 \
    PIP_ROOT_USER_ACTION=ignore

WORKDIR /build

# Download dependencies first, so that this layer stays cached when only the code changes.
ARG EXTRAS=""
COPY requirements.lock requirements-extras.lock ./
RUN pip download --quiet --require-hashes --no-deps --only-binary :all: \
        --requirement requirements.lock ${EXTRAS:+--requirement requirements-extras.lock} \
        --dest wheels

COPY pyproject.toml README.md LICENSE ./
COPY loki_py/ loki_py/
RUN python -m venv tools \
    && tools/bin/pip install --quiet --no-index --find-links wheels hatchling \
    && tools/bin/python -m hatchling build --target wheel --directory wheels \
    && python -m venv --without-pip /opt/loki-py \
    && pip --python /opt/loki-py/bin/python install --quiet \
        --no-index --find-links wheels "loki-py[azure,gcs,login,redis${EXTRAS:+,$EXTRAS}]"

# Remove the libraries' tests, their files for compilers, and the models of AWS services
# other than S3, SQS and those that give credentials.
RUN cd /opt/loki-py/lib/python3*/site-packages \
    && find . -type d -name tests -prune -exec rm -r {} + \
    && rm -r pyarrow/include pyarrow/src numpy/_core/include \
    && find . -type f -regextype egrep -regex '.*[.](a|c|cc|cpp|h|pxd|pxi|pyx)' -delete \
    && find botocore/data boto3/data -mindepth 1 -maxdepth 1 -type d -regextype egrep \
        ! -regex '.*/(s3|signin|sqs|sso|sso-oidc|sts)' -exec rm -r {} + \
    && /opt/loki-py/bin/loki-py version

FROM ${PYTHON_IMAGE}

LABEL org.opencontainers.image.title="loki-py" \
      org.opencontainers.image.description="A multi-tenant, Loki-compatible log store on Arrow and Parquet" \
      org.opencontainers.image.licenses="Apache-2.0"

# tini is PID 1: it forwards signals and reaps zombies. /etc/loki/local-config.yaml and
# /loki exist for containers that are started with the arguments of Loki's image.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends tini=0.19.0* \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 10001 loki \
    && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /nonexistent \
        --shell /usr/sbin/nologin loki \
    && install --directory --owner=10001 --group=10001 --mode=0750 /var/loki-py /loki \
    && install --directory /etc/loki \
    && printf 'auth_enabled: false\ntenants_enabled: auto\n' > /etc/loki/local-config.yaml

COPY --from=build /opt/loki-py /opt/loki-py

# With LOKI_PY_IMAGE_FOLDERS, any arguments get the defaults of docs/operate/containers.md.
# It names the data directory, and then the folders that earlier images used.
# No PYTHONOPTIMIZE: the server refuses to run without its assertions.
ENV PATH=/opt/loki-py/bin:$PATH \
    LOKI_PY_IMAGE_FOLDERS=/var/loki-py:/var/loki-py/data:/loki \
    PYTHONDONTWRITEBYTECODE=1 \
    PYTHONUNBUFFERED=1

# A numeric id, so that Kubernetes can verify that the user is not root.
USER 10001:10001
WORKDIR /var/loki-py
VOLUME /var/loki-py
EXPOSE 3100 4317 9095
STOPSIGNAL SIGTERM

HEALTHCHECK --interval=15s --timeout=10s --start-period=60s --retries=4 \
    CMD ["loki-py", "health"]

ENTRYPOINT ["/usr/bin/tini", "--", "loki-py"]
CMD ["serve"]
